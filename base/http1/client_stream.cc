#include "base/http1/client_stream.h"

#include <algorithm>

namespace outrider::http {

namespace {
// A client's "Content-Length: 0" is preserved: some servers respond 411 to a POST without it.
bool has_content_length(const RequestHead& head) {
    const auto fields = head.all();
    return std::any_of(fields.begin(), fields.end(),
                       [](const FieldRef& f) { return f.id == FieldId::kContentLength; });
}
}  // namespace

HeadWriter Http1ClientStream::begin_head(const RequestHead& head, std::string_view target,
                                         std::string_view authority, std::size_t more_bound) {
    constexpr std::size_t kRequestOverheadMax = 320;
    HeadWriter out(reserve(HeadWriter::bound(head) + target.size() + authority.size() + more_bound +
                           kRequestOverheadMax));
    out.text(head.method_text());
    out.text(" ");
    out.text(target);
    out.text(" HTTP/1.1\r\n");
    out.field("Host", authority);
    out.fields(head);
    return out;
}

void Http1ClientStream::end_head(HeadWriter& out, const RequestHead& head) {
    // An HTTP/2 request can have both a length and trailers.
    chunked_ = head.framing == Framing::kChunked || (head.has_trailer_field && head.find(FieldId::kTrailer));
    if (chunked_) {
        out.text("Transfer-Encoding: chunked\r\n");
    } else if (head.framing == Framing::kLength || has_content_length(head)) {
        out.text("Content-Length: ");
        out.number(head.content_length);
        out.text("\r\n");
    }

    if (has_unexpected_body(head)) out.text("Connection: close\r\n");
    if (head.upgrade) {
        for (const FieldRef& f : head.all()) {
            if (f.id == FieldId::kUpgrade) out.field("Upgrade", head.value(f));
        }
        out.text("Connection: Upgrade\r\n");
    }
    out.text("\r\n");
    commit(out.size());
}

}  // namespace outrider::http
