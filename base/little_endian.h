// Reads and writes the fixed-size unsigned numbers of files and frames, least significant byte first.
// Each loop becomes one move on a little-endian machine. GCC needs the pragma for that at -O2.
#pragma once

#include <cstddef>

namespace outrider {

// Writes sizeof(T) bytes to `out`, which need not be aligned.
template <typename T>
void store_little(char* out, T value) {
#pragma GCC unroll 8
    for (std::size_t i = 0; i < sizeof(T); ++i)
        out[i] = static_cast<char>(static_cast<unsigned char>(value >> (8 * i)));
}

// Reads sizeof(T) bytes from `in`, which need not be aligned.
template <typename T>
T load_little(const char* in) {
    T value = 0;
#pragma GCC unroll 8
    for (std::size_t i = 0; i < sizeof(T); ++i)
        value |= static_cast<T>(static_cast<unsigned char>(in[i])) << (8 * i);
    return value;
}

}  // namespace outrider
