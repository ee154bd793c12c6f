// Reads the input as the records in the log of an idempotency store. Each record is refused with a reason, or
// yields a key that can be written and read again. The table's counts, indexes and memory must agree with the
// keys that it has loaded.
//
// The input: for each record a length of two bytes, then the record.
#include <chrono>
#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "base/check.h"
#include "filters/idempotency/rules/record.h"
#include "filters/idempotency/rules/table.h"

namespace {
using namespace outrider;
using namespace outrider::idempotency;

constexpr Instant kNow{std::chrono::hours(1)};
const ClockAnchor kAnchor{kNow, {1'700'000'000'000'000}};

void check_rewritten(const Record& record) {
    std::string bytes;
    append_record(bytes, record);
    const Result<Record> read = decode_record(bytes);
    require(read.ok(), "a record that was written can be read");
    std::string again;
    append_record(again, read.value());
    require(again == bytes, "a record is read as it was written");
}

void check(IdempotencyTable& table) {
    table.visit_oldest([](const Digest& key, const KeyState& state) {
        require(state.attempt_end <= state.expires, "a key does not expire before the end of its attempt");
        check_rewritten(record_of(key, state, kAnchor));
        return true;
    });
    std::size_t unknown = 0;
    table.visit_unknown(std::nullopt, [&](const Digest&, const KeyState&) {
        ++unknown;
        return true;
    });
    require(unknown == table.counts().unknown, "the index has every unknown key");
    table.advance(Instant::max(), table.counts().all());
    require(table.bytes() == 0, "a table without keys holds no memory");
}

}  // namespace

extern "C" int LLVMFuzzerTestOneInput(const std::uint8_t* data, std::size_t size) {
    std::string_view input(reinterpret_cast<const char*>(data), size);
    IdempotencyTable table({}, kAnchor, 1);
    for (std::uint64_t position = 1; input.size() >= 2; ++position) {
        const std::size_t length =
            static_cast<unsigned char>(input[0]) + 256U * static_cast<unsigned char>(input[1]);
        const std::string_view bytes = input.substr(2, length);
        input.remove_prefix(2 + bytes.size());
        const Result<Record> record = decode_record(bytes);
        if (!record) {
            require(!record.error().message.empty(), "a refusal has a reason");
            continue;
        }
        check_rewritten(record.value());
        table.recover(record.value(), position, kNow);
    }
    check(table);
    return 0;
}
