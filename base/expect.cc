#include "base/expect.h"

#include <atomic>
#include <bit>

#include "base/check.h"
#include "base/log.h"

// Every sanitizer's runtime defines this function, with g++ and with clang.
extern "C" [[gnu::weak]] void __sanitizer_set_report_path(const char* path);

namespace outrider {

namespace {
std::atomic<bool> expect_aborts{true};
std::atomic<std::uint64_t> expect_failure_count{0};
}  // namespace

void set_expect_aborts(bool aborts) {
    expect_aborts = aborts;
}

bool is_sanitized_build() {
    return __sanitizer_set_report_path != nullptr;
}

std::uint64_t expect_failures() {
    return expect_failure_count;
}

void expect_failed(const char* sentence, const char* file, int line) {
    if (expect_aborts) require_failed(sentence, file, line);
    // Log only when the count is a power of two, so that a bug that affects every request does not flood the
    // log.
    const std::uint64_t count = ++expect_failure_count;
    if (!std::has_single_bit(count)) return;
    log_error("invariant broken: {} ({}:{}); the request fails ({} so far). Please report this bug", sentence,
              file, line, count);
}

}  // namespace outrider
