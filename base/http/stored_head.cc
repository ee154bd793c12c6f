#include "base/http/stored_head.h"

#include "base/http/head_writer.h"
#include "base/http_syntax.h"

namespace outrider::http {

namespace {

constexpr std::string_view kLineEnd = "\r\n";
constexpr std::size_t kUsualFields = 16;

// The stream that replays a response adds its own framing fields, so a stored head must have none.
bool is_framing_field(FieldId id) {
    return id == FieldId::kTransferEncoding || id == FieldId::kConnection || id == FieldId::kTrailer ||
           id == FieldId::kUpgrade || id == FieldId::kKeepAlive;
}

}  // namespace

std::string serialize_head(const ResponseHead& head) {
    std::string out;
    out.resize(head.reason().size() + 2 + HeadWriter::bound(head));
    HeadWriter writer(out.data());
    writer.text(head.reason());
    writer.text(kLineEnd);
    writer.fields(head);
    out.resize(writer.size());
    return out;
}

void append_trailers(std::string& text, std::span<const Field> trailers) {
    if (!trailers.empty()) text += kLineEnd;
    for (const Field& f : trailers)
        text.append(f.name).append(": ").append(f.value).append(kLineEnd);
}

bool StoredHead::parse(std::string_view text, int status) {
    head_ = ResponseHead();
    fields_.clear();
    fields_.reserve(kUsualFields);
    trailers_.clear();
    if (status < 200 || status > 999 || text.size() > UINT32_MAX) return false;
    head_.bytes = text.data();
    head_.bytes_size = static_cast<std::uint32_t>(text.size());
    head_.status = status;
    std::size_t at = text.find(kLineEnd);
    if (at == std::string_view::npos || !is_field_text(text.substr(0, at))) return false;
    head_.reason_size = static_cast<std::uint32_t>(at);
    at += kLineEnd.size();
    bool in_trailers = false;
    while (at < text.size()) {
        const std::size_t end = text.find(kLineEnd, at);
        if (end == std::string_view::npos) return false;
        if (end == at && !in_trailers) {
            in_trailers = true;
            at += kLineEnd.size();
            continue;
        }
        if ((in_trailers ? trailers_.size() : fields_.size()) == kStoredFieldsMax) return false;
        const std::string_view line = text.substr(at, end - at);
        const std::size_t colon = line.find(": ");
        if (colon == std::string_view::npos || colon == 0 || colon > UINT16_MAX) return false;
        const std::string_view name = line.substr(0, colon);
        const std::string_view value = line.substr(colon + 2);
        if (!is_token(name) || !is_field_text(value)) return false;
        FieldRef field;
        field.name_begin = static_cast<std::uint32_t>(at);
        field.name_size = static_cast<std::uint16_t>(colon);
        field.value_begin = static_cast<std::uint32_t>(at + colon + 2);
        field.value_size = static_cast<std::uint32_t>(value.size());
        field.id = field_id(name);
        if (is_framing_field(field.id)) return false;
        if (in_trailers) {
            trailers_.push_back({name, value});
        } else {
            fields_.push_back(field);
        }
        at = end + kLineEnd.size();
    }

    head_.fields = fields_.data();
    head_.field_count = static_cast<std::uint32_t>(fields_.size());
    return !in_trailers || !trailers_.empty();
}

}  // namespace outrider::http
