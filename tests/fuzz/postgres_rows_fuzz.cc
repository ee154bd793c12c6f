// Reads the input as the rows of a PostgreSQL result, and gives them to every reader of the key store.
//
// Properties:
//   * A field that is NULL or missing reads as empty, so no reader leaves the result.
//   * A claim, a renewal or a resolution succeeds only if the server says so.
//   * A replay has the server's bytes, and a listing loses no row.
//
// The input: the number of columns, and then for each field a length of one byte and the value. The length
// 255 means NULL. The column numbers in this file follow postgres/functions.cc.
#include <chrono>
#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <variant>
#include <vector>

#include <libpq-fe.h>

#include "base/check.h"
#include "filters/idempotency/stores/postgres/functions.h"

namespace {
using namespace outrider;
using namespace outrider::idempotency;

constexpr int kColumnsMax = 16;
constexpr int kRowsMax = 32;
constexpr std::size_t kNullLength = 255;

// Builds a result as libpq would, and checks that each field reads back.
postgres::Rows rows_from(int columns, std::string_view input) {
    PGresult* const result = PQmakeEmptyPGresult(nullptr, PGRES_TUPLES_OK);
    postgres::Rows rows(result);
    std::vector<PGresAttDesc> descriptions(static_cast<std::size_t>(columns));
    require(PQsetResultAttrs(result, columns, descriptions.data()) != 0, "libpq accepts the columns");

    for (int field = 0; field < columns * kRowsMax && !input.empty(); ++field) {
        const std::size_t length = static_cast<unsigned char>(input.front());
        const bool is_null = length == kNullLength;
        std::string value(input.substr(1, is_null ? 0 : length));
        input.remove_prefix(1 + value.size());

        const int row = field / columns;
        const int column = field % columns;
        const int size = is_null ? -1 : static_cast<int>(value.size());
        require(PQsetvalue(result, row, column, value.data(), size) != 0, "libpq accepts the field");
        require(rows[row].bytes(column) == value, "a field reads back");
    }
    require(rows[0].bytes(columns).empty(), "a missing column is empty");
    require(rows[rows.size()].bytes(0).empty(), "a missing row is empty");
    return rows;
}

// A replay's headers and body are in adjacent columns.
void check_replay(const Replay& replay, const postgres::Row& row, int headers_column) {
    require(replay.response != nullptr, "a replay has a response");
    require(replay.response->headers == row.bytes(headers_column), "a replay has the stored headers");
    require(replay.response->body == row.bytes(headers_column + 1), "a replay has the stored body");
}

void check_claim(const postgres::Rows& rows) {
    constexpr int kHeadersColumn = 7;
    const std::string_view result = rows[0].bytes(0);

    const std::optional<ClaimReply> reply = postgres::read_claim(rows, Digest{});
    require((reply && std::holds_alternative<Claimed>(*reply)) == (result == "claimed"),
            "only the server grants a claim");
    const Replay* const replay = reply ? std::get_if<Replay>(&*reply) : nullptr;
    require((replay != nullptr) == (result == "replay"), "only a stored response is replayed");
    if (replay != nullptr) check_replay(*replay, rows[0], kHeadersColumn);
}

void check_owner_replies(const postgres::Rows& rows) {
    constexpr int kHeadersColumn = 2;
    const std::string_view result = rows[0].bytes(0);
    const std::optional<RenewReply> renewal = postgres::read_renew(rows);
    require((renewal && std::holds_alternative<Renewed>(*renewal)) == (result == "renewed"),
            "only the server renews a lease");

    for (const bool released_before : {false, true}) {
        const std::optional<SettleReply> reply = postgres::read_settle(rows, released_before);
        const Settled* const settled = reply ? std::get_if<Settled>(&*reply) : nullptr;
        require((settled != nullptr && *settled == Settled::kRecorded) ==
                    (result == "stored" || result == "flushed"),
                "a response is recorded only if the server has stored it");
        const Replay* const replay = reply ? std::get_if<Replay>(&*reply) : nullptr;
        require((replay != nullptr) == (result == "marked"), "only a mark replaces the response");
        if (replay != nullptr) check_replay(*replay, rows[0], kHeadersColumn);
    }
}

void check_listing(const postgres::Rows& rows) {
    constexpr int kStateColumn = 4;
    std::size_t keys = 0;
    bool has_more = false;
    for (int i = 0; i < rows.size(); ++i) {
        if (rows[i].bytes(kStateColumn) == "more") {
            has_more = true;
        } else {
            ++keys;
        }
    }

    const Result<KeyPage> page = postgres::read_list(rows);
    require(page.ok(), "any rows are a page");
    require(page->keys.size() == keys, "a listing loses no key");
    require(has_more ? parse_digest(page->cursor).has_value() : page->cursor.empty(),
            "a page has a valid cursor unless it is the last");
    for (const KeyView& key : page->keys) {
        require(key.lease_end.has_value() == (key.phase == KeyPhase::kInFlight),
                "only a key in flight has a lease");
        const RequestName name = parse_request_name(key.label.request);
        const std::string text = to_text(name);
        require(parse_request_name(text) == name, "a request's name reads back");
    }
}

}  // namespace

extern "C" int LLVMFuzzerTestOneInput(const std::uint8_t* data, std::size_t size) {
    if (size == 0) return 0;
    const postgres::Rows rows =
        rows_from(data[0] % kColumnsMax, {reinterpret_cast<const char*>(data + 1), size - 1});
    check_claim(rows);
    check_owner_replies(rows);
    check_listing(rows);

    const Result<Resolved> resolved = postgres::read_resolve(rows);
    require((resolved.ok() && *resolved == Resolved::kResolved) == (rows[0].bytes(0) == "resolved"),
            "only the server resolves a key");
    (void)postgres::read_inspect(rows);
    (void)postgres::read_survey(rows);
    (void)postgres::read_invalidate(rows);
    (void)postgres::read_delete_expired(rows);
    return 0;
}
