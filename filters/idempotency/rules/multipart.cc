#include "filters/idempotency/rules/multipart.h"

#include <algorithm>
#include <cstddef>

#include "base/bytes.h"

namespace outrider::idempotency {
namespace {

// RFC 2046 limits a boundary to 70 characters. Servers accept longer boundaries, so some clients send them.
constexpr std::size_t kBoundaryMax = 256;

// Returns the offset of the ';' that ends the first parameter, or the size of `text`.
std::size_t parameter_end(std::string_view text) {
    bool quoted = false;
    std::size_t at = 0;
    for (; at < text.size() && (quoted || text[at] != ';'); ++at) {
        if (text[at] == '"') quoted = !quoted;
        if (quoted && text[at] == '\\') ++at;
    }
    return std::min(at, text.size());
}

// Returns true if `text` has only spaces and tabs before its first line break or its end.
bool ends_line(std::string_view text) {
    text.remove_prefix(std::min(text.find_first_not_of(" \t"), text.size()));
    return text.empty() || text.starts_with("\r\n");
}

}  // namespace

std::optional<MultipartType> multipart_type(std::string_view content_type) {
    constexpr std::string_view kType = "multipart/";
    constexpr std::string_view kName = "boundary=";
    if (!iequals(content_type.substr(0, kType.size()), kType)) return std::nullopt;

    std::optional<std::string_view> value;
    for (std::string_view rest = content_type; !rest.empty();) {
        const std::size_t end = parameter_end(rest);
        const std::string_view parameter = trim_ows(rest.substr(0, end));
        rest.remove_prefix(std::min(end + 1, rest.size()));
        if (!iequals(parameter.substr(0, kName.size()), kName)) continue;
        if (value) return std::nullopt;
        value = parameter.substr(kName.size());
    }
    if (!value) return std::nullopt;

    MultipartType type{.boundary = *value, .rest = std::string(content_type)};
    type.rest.erase(static_cast<std::size_t>(value->data() - content_type.data()), value->size());
    if (value->size() >= 2 && value->front() == '"' && value->back() == '"')
        type.boundary = value->substr(1, value->size() - 2);
    if (type.boundary.empty() || type.boundary.size() > kBoundaryMax ||
        type.boundary.find_first_of("\"\\\r\n") != std::string_view::npos)
        return std::nullopt;
    return type;
}

bool split_multipart(std::string_view body, std::string_view boundary,
                     FunctionRef<void(std::string_view)> section) {
    constexpr std::string_view kLineBreak = "\r\n";
    constexpr std::string_view kDashes = "--";
    const std::string delimiter = std::string(kLineBreak).append(kDashes).append(boundary);
    const std::string_view dash_boundary = std::string_view(delimiter).substr(kLineBreak.size());
    const auto next_after = [&](std::size_t offset) {
        const std::size_t found = body.find(delimiter, offset);
        return found == std::string_view::npos ? found : found + kLineBreak.size();
    };

    std::size_t begin = 0;
    for (std::size_t at = body.starts_with(dash_boundary) ? 0 : next_after(0); at != std::string_view::npos;
         at = next_after(at)) {
        const std::string_view after = body.substr(at + dash_boundary.size());
        const bool closes = after.starts_with(kDashes);
        // Servers read a line that merely begins with the boundary as content.
        if (!ends_line(after.substr(closes ? kDashes.size() : 0))) continue;

        section(body.substr(begin, at - begin));
        begin = at + dash_boundary.size();
        if (!closes) continue;
        section(after);
        return true;
    }

    // The text may end within a delimiter, whose bytes must not count as content.
    const std::string_view rest = body.substr(begin);
    section(rest.substr(0, rest.size() - std::min(rest.size(), delimiter.size())));
    return false;
}

}  // namespace outrider::idempotency
