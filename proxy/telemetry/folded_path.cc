#include "proxy/telemetry/folded_path.h"

#include <algorithm>
#include <cstring>

#include "base/bytes.h"

namespace outrider::proxy {
namespace {

constexpr std::ptrdiff_t kPathWordBytesMax = 32;
// A segment with more capital letters than this is probably a token, not a word.
constexpr int kPathWordCapitalsMax = 4;
// The buffer must have room for one more word and one more id after its first kFoldedBytesMax bytes.
static_assert(kFoldedBytesMax + 1 + kPathWordBytesMax + 1 + kFoldedId.size() <= sizeof(FoldedPathBuffer));

// Marks the common bytes of a word. fold_ids() runs for every request, so these bytes are checked with a
// single table lookup.
constexpr std::array<bool, 256> kPlainWordBytes = [] {
    std::array<bool, 256> plain{};
    for (const char c : std::string_view("abcdefghijklmnopqrstuvwxyz-_.:"))
        plain[static_cast<unsigned char>(c)] = true;
    return plain;
}();

// A word may contain a digit only as part of a version, as in "v2" or "shop.v1.Orders".
bool is_version_digit(const char* word, std::ptrdiff_t at) {
    return ascii_digit(word[at]) && at > 0 && word[at - 1] == 'v' && (at == 1 || word[at - 2] == '.');
}

// Copies up to `size_max` bytes, and stops at the first byte that cannot be part of a word. Returns
// the word's size.
std::ptrdiff_t copy_word(const char* word, std::ptrdiff_t size_max, char* out) {
    int capitals = 0;
    for (std::ptrdiff_t at = 0; at != size_max; ++at) {
        const char c = word[at];
        out[at] = c;
        if (kPlainWordBytes[static_cast<unsigned char>(c)]) [[likely]]
            continue;
        if (c >= 'A' && c <= 'Z' && capitals < kPathWordCapitalsMax) {
            ++capitals;
        } else if (!is_version_digit(word, at)) {
            return at;
        }
    }
    return size_max;
}

}  // namespace

std::string_view fold_ids(std::string_view path, FoldedPathBuffer& buffer) {
    char* out = buffer.data();
    const char* const end = path.data() + path.size();
    for (const char* in = path.data(); in != end;) {
        ++in;
        *out++ = '/';
        if (out - buffer.data() > kFoldedBytesMax) {
            out = std::copy(kFoldedId.begin(), kFoldedId.end(), out);
            break;
        }
        const std::ptrdiff_t word_size = copy_word(in, std::min(end - in, kPathWordBytesMax), out);
        in += word_size;
        if (in == end || *in == '/') {
            out += word_size;
            continue;
        }
        out = std::copy(kFoldedId.begin(), kFoldedId.end(), out);
        in = static_cast<const char*>(std::memchr(in, '/', static_cast<std::size_t>(end - in)));
        if (in == nullptr) break;
    }
    return {buffer.data(), out};
}

}  // namespace outrider::proxy
