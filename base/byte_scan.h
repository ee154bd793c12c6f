// Searches long texts 16 bytes at a time, with the vector types of GCC and Clang. Pure.
//
// A `test` is a generic lambda that uses only operators, such as
//
//   [](auto c) { return c == '[' || c < 0x20; }
//
// It is called with vectors of unsigned bytes, and with single ones.
#pragma once

#include <bit>
#include <cstddef>
#include <cstdint>
#include <cstring>
#include <string_view>

#ifdef __SSE2__
#include <emmintrin.h>
#endif

#include "base/little_endian.h"

namespace outrider {
namespace byte_scan {

inline constexpr std::size_t kWidth = 16;
using Vector [[gnu::vector_size(kWidth)]] = unsigned char;

// Each byte is 0xff where a test has passed, and 0 elsewhere.
template <typename Test>
Vector matches_at(const char* bytes, Test test) {
    Vector vector;
    std::memcpy(&vector, bytes, kWidth);
    return std::bit_cast<Vector>(test(vector));
}

// Sets bit i if byte i is a match.
inline std::uint64_t bits_of(Vector matches) {
#ifdef __SSE2__
    return static_cast<unsigned>(_mm_movemask_epi8(std::bit_cast<__m128i>(matches)));
#else
    // Each byte keeps the bit of its position, and the product adds eight bytes into its highest one.
    const auto half = [&](std::size_t at) {
        const auto word = load_little<std::uint64_t>(reinterpret_cast<const char*>(&matches) + at);
        return (word & 0x8040'2010'0804'0201) * 0x0101'0101'0101'0101 >> 56;
    };
    return half(0) | half(8) << 8;
#endif
}

inline constexpr std::size_t kBlock = 64;

template <typename Test>
[[gnu::always_inline]] inline std::uint64_t block_bits(const char* block, Test test) {
    return bits_of(matches_at(block, test)) | bits_of(matches_at(block + 16, test)) << 16 |
           bits_of(matches_at(block + 32, test)) << 32 | bits_of(matches_at(block + 48, test)) << 48;
}

// Returns the bits of the bytes that a backslash escapes. `carry` is 1 if that is so for the first byte, and
// is then set for the next block.
inline std::uint64_t escaped_bits(std::uint64_t backslashes, std::uint64_t& carry) {
    std::uint64_t escaped = carry;
    carry = 0;
    for (backslashes &= ~escaped; backslashes != 0;) {
        const std::uint64_t first = backslashes & -backslashes;
        escaped |= first << 1;
        carry = first >> 63;
        backslashes &= ~(first | first << 1);
    }
    return escaped;
}

// Sets each bit that has an odd number of set bits at or below it.
inline std::uint64_t odd_prefixes(std::uint64_t bits) {
#pragma GCC unroll 6
    for (unsigned shift = 1; shift < kBlock; shift *= 2)
        bits ^= bits << shift;
    return bits;
}

}  // namespace byte_scan

// Returns the offset of the first byte from `at` on that passes `test`, or the size of the text.
template <typename Test>
std::size_t find_byte(std::string_view text, Test test, std::size_t at = 0) {
    using namespace byte_scan;
    for (; at + kWidth <= text.size(); at += kWidth) {
        if (const std::uint64_t bits = bits_of(matches_at(text.data() + at, test)); bits != 0)
            return at + static_cast<std::size_t>(std::countr_zero(bits));
    }
    if (at < text.size() && text.size() >= kWidth) {
        // The last vector overlaps bytes that were already searched.
        const std::size_t last = text.size() - kWidth;
        const std::uint64_t bits = bits_of(matches_at(text.data() + last, test)) >> (at - last);
        return bits != 0 ? at + static_cast<std::size_t>(std::countr_zero(bits)) : text.size();
    }
    for (; at < text.size(); ++at) {
        if (test(static_cast<unsigned char>(text[at]))) return at;
    }
    return text.size();
}

template <typename Test>
bool has_byte(std::string_view text, Test test) {
    return find_byte(text, test) != text.size();
}

template <typename Test>
std::size_t count_bytes(std::string_view text, Test test) {
    using namespace byte_scan;
    std::size_t count = 0;
    while (text.size() >= kWidth) {
        Vector counts{};
        for (unsigned round = 0; round < UINT8_MAX && text.size() >= kWidth; ++round) {
            counts -= matches_at(text.data(), test);
            text.remove_prefix(kWidth);
        }
        for (std::size_t i = 0; i < kWidth; ++i)
            count += counts[i];
    }
    for (const char c : text)
        count += test(static_cast<unsigned char>(c)) ? 1U : 0U;
    return count;
}

struct UnquotedScan {
    // Is the offset for which `visit` returned false, or the size of the text.
    std::size_t stop = 0;

    bool ends_in_string = false;
};

// Calls visit(offset) for each byte that passes `test`, is outside the strings that `quote` encloses, and is
// not escaped, until `visit` returns false. A backslash escapes the next byte, inside and outside of strings.
// `test` must not pass a space or `quote`.
template <typename Test, typename Visit>
UnquotedScan scan_unquoted(std::string_view text, unsigned char quote, Test test, Visit visit) {
    using namespace byte_scan;
    std::uint64_t escape_carry = 0;
    std::uint64_t in_string = 0;  // all bits or none
    char padded[kBlock];
    for (std::size_t begin = 0; begin < text.size(); begin += kBlock) {
        const char* block = text.data() + begin;
        if (text.size() - begin < kBlock) {
            std::memset(padded, ' ', kBlock);
            std::memcpy(padded, block, text.size() - begin);
            block = padded;
        }

        const std::uint64_t escaped =
            escaped_bits(block_bits(block, [](auto c) { return c == '\\'; }), escape_carry);
        const std::uint64_t quotes = block_bits(block, [quote](auto c) { return c == quote; }) & ~escaped;
        const std::uint64_t quoted = odd_prefixes(quotes) ^ in_string;
        in_string = -(quoted >> 63);
        for (auto bits = block_bits(block, test) & ~(quoted | escaped); bits != 0; bits &= bits - 1) {
            const std::size_t at = begin + static_cast<std::size_t>(std::countr_zero(bits));
            if (!visit(at)) return {.stop = at};
        }
    }
    return {.stop = text.size(), .ends_in_string = in_string != 0};
}

}  // namespace outrider
