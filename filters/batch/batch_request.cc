#include "filters/batch/batch_request.h"

#include <algorithm>
#include <array>
#include <map>

#define ZLIB_CONST
#include <zlib.h>

#include "base/bytes.h"
#include "base/contains.h"
#include "base/json/body_values.h"

namespace outrider::filters {
namespace {

// Duplicate names keep their order, because a server may use the first, the last or all of them.
std::multimap<std::string, std::string> decoded_parameters(std::string_view query) {
    std::multimap<std::string, std::string> all;
    while (!query.empty()) {
        const std::string pair(take_until(query, '&'));
        std::string_view value = pair;
        const std::string_view name = take_until(value, '=');
        all.emplace(form_decoded(name), form_decoded(value));
    }
    return all;
}

}  // namespace

std::string without_parameters(std::string_view target, std::span<const std::string> names) {
    if (names.empty()) return std::string(target);
    std::string out(take_until(target, '?'));
    const std::size_t path_size = out.size();
    while (!target.empty()) {
        const std::string_view parameter = take_until(target, '&');
        if (!contains(names, parameter.substr(0, parameter.find('='))))
            out.append(out.size() == path_size ? "?" : "&").append(parameter);
    }
    return out;
}

bool same_query(std::string_view a, std::string_view b) {
    return std::ranges::count(a, '&') == std::ranges::count(b, '&') &&
           decoded_parameters(a) == decoded_parameters(b);
}

bool can_inflate(std::string_view coding) {
    return iequals(coding, "gzip") || iequals(coding, "deflate");
}

std::optional<std::string> inflated(std::string_view coding, std::string_view bytes, std::size_t size_max) {
    constexpr int kGzipWrapper = 16;
    const int window = MAX_WBITS + (iequals(coding, "gzip") ? kGzipWrapper : 0);
    z_stream stream{};
    if (!can_inflate(coding) || inflateInit2(&stream, window) != Z_OK) return std::nullopt;
    stream.next_in = reinterpret_cast<const Bytef*>(bytes.data());
    stream.avail_in = static_cast<uInt>(bytes.size());

    std::string out;
    std::array<char, 4096> piece{};
    int code = Z_OK;
    while (code == Z_OK && out.size() <= size_max) {
        stream.next_out = reinterpret_cast<Bytef*>(piece.data());
        stream.avail_out = piece.size();
        code = inflate(&stream, Z_NO_FLUSH);
        out.append(piece.data(), piece.size() - stream.avail_out);
    }
    inflateEnd(&stream);

    if (code != Z_STREAM_END || stream.avail_in != 0 || out.size() > size_max) return std::nullopt;
    return out;
}

}  // namespace outrider::filters
