#include "proxy/telemetry/duplicates.h"

#include <algorithm>
#include <functional>
#include <iterator>
#include <utility>

#include <xxhash.h>

#include "base/bytes.h"
#include "base/http_syntax.h"
#include "base/path_pattern.h"
#include "proxy/telemetry/folded_path.h"

namespace outrider::proxy {
namespace {

// A request suggests polling if it follows this many identical ones in a row. A user may submit a form two or
// three times, but rarely four.
constexpr unsigned kSeriesMin = 3;
// A series is a run of identical requests, which suggests polling. Two requests of a series may be this far
// apart. The limit is separate from the TTL for duplicates, because the requests of a slow poll are usually
// further apart than that TTL.
constexpr Duration kSeriesGapMax = std::chrono::minutes(2);
// Overlapping requests count as a double click only if they end within this time of each other. Long polls
// from two browser tabs also overlap, but end further apart.
constexpr Duration kClickGapMax = std::chrono::seconds(5);
constexpr std::uint64_t kManyDuplicates = 20;
constexpr std::size_t kShownNameBytesMax = 64;

// Clients choose these names, and an operator may paste them into a config file, so only harmless names are
// shown.
bool is_showable_name(std::string_view name) {
    return !name.empty() && name.size() <= kShownNameBytesMax &&
           std::ranges::all_of(name, [](char c) { return http::is_token_char(c) && c != '$' && c != '*'; });
}

void add_cookie_names(std::set<std::string>& names, std::string_view cookies) {
    while (!cookies.empty() && names.size() < PathDuplicates::kNamesMax) {
        std::string_view value = trim_ows(take_until(cookies, ';'));
        const std::string_view name = take_until(value, '=');
        // Skip a cookie that has a value but no name. If such a value ends in base64 padding, as in
        // "c2VjcmV0MQ==", the part before the first '=' would be mistaken for a name.
        if (is_showable_name(name) && !value.empty() && value != "=") names.emplace(name);
    }
}

void count_field_name(std::map<std::string, std::uint64_t>& counts, std::string_view name) {
    if (!is_showable_name(name)) return;
    const std::string lower_name = to_lower(name);
    if (counts.size() < PathDuplicates::kNamesMax || counts.contains(lower_name)) ++counts[lower_name];
}

// A rough guess is enough: after a false positive, the admin UI merely suggests no configuration for the
// path.
bool is_graphql_or_json_rpc(std::string_view path, std::string_view body_ends) {
    const auto has_any = [](std::string_view text, std::initializer_list<std::string_view> hints) {
        return std::ranges::any_of(
            hints, [text](std::string_view hint) { return text.find(hint) != std::string_view::npos; });
    };
    return has_any(path, {"graphql", "/gql", "jsonrpc", "json-rpc"}) ||
           has_any(body_ends, {R"("jsonrpc")", R"("query")", R"("operationName")", R"("persistedQuery")"}) ||
           (has_any(body_ends, {R"("method")"}) && has_any(body_ends, {R"("params")"})) ||
           body_ends.starts_with("query") || body_ends.starts_with("mutation");
}

// Returns true if fold_ids() replaced the path's last segment with {id}, but the segment may be a word such
// as "2fa" or "add2cart". A real ID consists only of digits, or has many of them.
bool last_id_may_be_word(std::string_view path, std::string_view folded) {
    constexpr std::ptrdiff_t kIdDigitsMin = 4;
    path = without_last_slash(path);
    const std::string_view segment = path.substr(path.rfind('/') + 1);
    return without_last_slash(folded).ends_with(kFoldedId) &&
           std::ranges::count_if(segment, ascii_digit) < std::min(kIdDigitsMin, std::ssize(segment));
}

std::uint64_t whole_digest(const ObservedRequest& request) {
    if (request.key) return *request.key;
    // A sum makes the digest independent of the order of the headers.
    std::uint64_t sum = *request.content;
    for (const ObservedField& field : request.fields)
        sum += field.digest;
    return sum;
}

}  // namespace

std::uint64_t chained_hash(std::uint64_t earlier, std::string_view text) {
    return XXH3_64bits_withSeed(text.data(), text.size(), earlier);
}

bool PathDuplicates::is_polled() const {
    // A path is polled if series of identical requests can explain all its duplicates, even if the path also
    // gets many other writes. The shortest series has four requests, which add three to `duplicates` and one
    // to `in_series`. Each count in `in_series` therefore explains up to three (kSeriesMin) duplicates.
    if (in_series != 0 && kSeriesMin * in_series >= duplicates) return true;
    // Even if every user double-clicks, only half of the requests are duplicates, so a larger share means
    // polling. However, if there are only a few duplicates and some have an idempotency key, they are
    // probably retries.
    return 2 * both_succeeded > requests && (duplicates_with_key == 0 || duplicates >= kManyDuplicates);
}

void DuplicateObserver::FieldSet::add(const ObservedField& field) {
    for (int shift = 0; shift < 32; shift += 8)
        bits_.set((field.digest >> shift) % bits_.size());
}

bool DuplicateObserver::FieldSet::has(const ObservedField& field) const {
    FieldSet with_field = *this;
    with_field.add(field);
    return with_field == *this;
}

DuplicateObserver::EqualRequests DuplicateObserver::find_equal(const ObservedRequest& request) {
    if (!request.key && !request.content) return {};
    const std::uint64_t digest = whole_digest(request) >> 4;  // Seen::digest has 60 bits
    const std::size_t index = digest % (kDigestsMax / 4);
    const std::lock_guard lock(locks_[index % locks_.size()].mutex);
    auto& bucket = buckets_[index].seen;
    auto* const seen = std::ranges::find_if(bucket, [&](const Seen& one) { return one.digest == digest; });
    if (seen == bucket.end()) {
        if (request.declined) return {};
        Seen& oldest = *std::ranges::min_element(bucket, {}, &Seen::ended);
        oldest = {.digest = digest,
                  .succeeded = request.succeeded,
                  .failed = request.failed,
                  .ended = request.ended};
        return {};
    }

    EqualRequests earlier{.in_ttl = request.key || request.began <= seen->ended + request.ttl};
    earlier.succeeded = earlier.in_ttl && seen->succeeded != 0;
    earlier.ended = request.began >= seen->ended;
    earlier.failed = seen->failed != 0 && !earlier.succeeded;
    if (request.declined) return earlier;

    // A client that reuses its idempotency key is retrying, not polling.
    if (request.key || request.began > seen->ended + kSeriesGapMax) {
        seen->series = 0;
    } else if (seen->succeeded != 0 && (earlier.ended || request.ended > seen->ended + kClickGapMax)) {
        if (seen->series < kSeriesMin) ++seen->series;
        earlier.series = seen->series;
    }

    seen->succeeded = request.succeeded || earlier.succeeded;
    seen->failed = request.failed;
    seen->ended = request.ended;
    return earlier;
}

std::optional<DuplicateObserver::Similar> DuplicateObserver::find_similar(const ObservedRequest& request) {
    // Requests from different anonymous clients behind one address may differ only in their headers. For such
    // clients, a request with other headers must not count as a duplicate.
    const bool is_anonymous = request.reason == PassReason::kNoEndUser;
    if (!request.content || (is_anonymous && !request.key)) return std::nullopt;

    Similar latest{.content = *request.content,
                   .whole = whole_digest(request),
                   .ended = request.ended,
                   .has_key = request.key.has_value(),
                   .succeeded = request.succeeded};
    for (const ObservedField& field : request.fields)
        latest.fields.add(field);

    const std::size_t index = latest.content % kSimilarMax;
    const std::lock_guard lock(locks_[index % locks_.size()].mutex);
    const Similar earlier = similar_[index];
    if (!request.declined) similar_[index] = latest;
    if (earlier.content != latest.content || earlier.has_key != latest.has_key) return std::nullopt;
    // Leave an identical request to find_equal(). If two workers record identical requests at the same time,
    // one request may come first in find_equal()'s table, and the other may come first in `similar_`. Without
    // this check, each of the two requests could count as a duplicate of the other.
    if (earlier.whole == latest.whole) return std::nullopt;
    if (request.began > earlier.ended + request.ttl) return std::nullopt;
    if (is_anonymous && earlier.fields != latest.fields) return std::nullopt;
    return earlier;
}

bool DuplicateObserver::follows_other_write(const ObservedRequest& request) {
    if (!request.content || request.reason == PassReason::kNoEndUser) return false;
    constexpr std::uint64_t kLowerHalf = 0xffff'ffff;
    const std::uint64_t entry = (request.sender & ~kLowerHalf) | (whole_digest(request) & kLowerHalf);
    const std::uint64_t last = last_writes_[request.sender % last_writes_.size()].exchange(entry);
    return last != entry && (last & ~kLowerHalf) == (entry & ~kLowerHalf);
}

PathDuplicates& DuplicateObserver::row_of(std::uint64_t id, const ObservedRequest& request,
                                          std::string_view folded_path) {
    auto& rows = paths_[id % paths_.size()];
    auto* row = std::ranges::find(rows, id, &PathDuplicates::id);
    if (row != rows.end()) return *row;
    row = std::ranges::min_element(rows, {},
                                   [](auto& one) { return std::pair(one.all_duplicates(), one.requests); });
    *row = {.route = std::string(request.route),
            .method = std::string(request.method),
            .path = std::string(folded_path),
            .grpc = request.grpc,
            .content_mode = request.content_mode,
            .id = id};
    return *row;
}

bool DuplicateObserver::record(const ObservedRequest& request) {
    const EqualRequests equal = find_equal(request);
    const std::optional<Similar> similar = find_similar(request);
    const bool other_write = follows_other_write(request);
    PassReason reason = request.reason;
    if (reason == PassReason::kNone && equal.failed) reason = PassReason::kFirstFailed;
    if (reason == PassReason::kNone && equal.ended && other_write) reason = PassReason::kOtherWrite;

    FoldedPathBuffer buffer;
    const std::string_view folded = fold_ids(request.path, buffer);
    // The counts restart when a reload enables content-based deduplication.
    const std::uint64_t route = chained_hash(request.content_mode ? ~seed_ : seed_, request.route);
    const std::uint64_t id = chained_hash(chained_hash(route, request.method), folded);

    const std::lock_guard lock(locks_[id % paths_.size()].mutex);
    PathDuplicates& row = row_of(id, request, folded);
    ++row.requests;
    if (request.stopped) ++row.stopped;
    if (equal.series == kSeriesMin) ++row.in_series;
    if (!equal.in_ttl && !similar) return false;
    if (!equal.in_ttl && request.key) {
        ++row.under_new_key;
        return false;
    }

    ++row.duplicates;
    if (request.succeeded && (equal.in_ttl ? equal.succeeded : similar->succeeded)) ++row.both_succeeded;
    // These searches are costly. They only serve the suggested configuration, which a polled path
    // does not get.
    if (row.duplicates <= kManyDuplicates || !row.is_polled()) {
        row.id_may_be_word = row.id_may_be_word || last_id_may_be_word(request.path, folded);
        row.many_operations = row.many_operations || is_graphql_or_json_rpc(folded, request.body_ends);
        add_cookie_names(row.cookies, request.cookies);
    }

    if (request.key) {
        ++row.duplicates_with_key;
        if (!request.unused_key_header.empty()) {
            row.unused_key_header = request.unused_key_header;
            if (!equal.failed) ++row.unprotected_retries;
        }
    } else if (equal.in_ttl) {
        ++row.keyless_duplicates[static_cast<std::size_t>(reason)];
    } else {
        ++row.keyless_duplicates[static_cast<std::size_t>(PassReason::kFieldDiffers)];
        for (const ObservedField& field : request.fields) {
            if (!similar->fields.has(field)) count_field_name(row.differing_fields, field.name);
        }
    }
    return true;
}

std::vector<PathDuplicates> DuplicateObserver::paths() const {
    std::vector<PathDuplicates> out;
    for (std::size_t i = 0; i < paths_.size(); ++i) {
        const std::lock_guard lock(locks_[i].mutex);
        std::ranges::copy_if(paths_[i], std::back_inserter(out), [](auto& row) { return row.requests != 0; });
    }
    std::ranges::stable_sort(out, std::greater{},
                             [](auto& row) { return std::pair(row.duplicates, row.all_duplicates()); });
    return out;
}

}  // namespace outrider::proxy
