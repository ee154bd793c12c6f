#include "proxy/telemetry/repeats.h"

#include <algorithm>
#include <functional>
#include <iterator>
#include <utility>

#include <xxhash.h>

#include "base/bytes.h"
#include "base/check.h"
#include "config/text/credentials.h"

namespace outrider::proxy {
namespace {

constexpr std::size_t kPathWordMax = 32;  // bytes
constexpr std::size_t kPathWordCapitalsMax = 4;
constexpr std::size_t kFoldedPathMax = 160;  // bytes

// A word has no digits, except those of a version: "v2", "shop.v1.Orders". Many capitals suggest a token.
bool is_path_word(std::string_view segment) {
    if (segment.size() > kPathWordMax) return false;
    std::size_t capitals = 0;
    for (std::size_t i = 0; i < segment.size(); ++i) {
        const char c = segment[i];
        const bool follows_v = i > 0 && segment[i - 1] == 'v' && (i == 1 || segment[i - 2] == '.');
        const bool mark = c == '-' || c == '_' || c == '.' || c == ':';
        if (!ascii_letter(c) && !mark && !(ascii_digit(c) && follows_v)) return false;
        if (c != ascii_lower(c)) ++capitals;
    }
    return capitals <= kPathWordCapitalsMax;
}

}  // namespace

std::uint64_t chained_hash(std::uint64_t earlier, std::string_view text) {
    return XXH3_64bits_withSeed(text.data(), text.size(), earlier);
}

void BodyHash::start(std::uint64_t seed) {
    if (!state_) state_.reset(XXH3_createState(), XXH3_freeState);
    require(state_ != nullptr, "there is memory for the state of a hash");
    XXH3_64bits_reset_withSeed(state_.get(), seed);
}

void BodyHash::add(std::span<const std::string_view> slices) {
    for (const std::string_view slice : slices)
        XXH3_64bits_update(state_.get(), slice.data(), slice.size());
}

std::uint64_t BodyHash::value() const {
    return XXH3_64bits_digest(state_.get());
}

void fold_ids(std::string_view path, std::string& out) {
    out.clear();
    while (!path.empty()) {
        path.remove_prefix(1);
        // The rest of a long path counts as one id.
        const bool full = out.size() > kFoldedPathMax;
        const std::string_view segment = full ? path : path.substr(0, path.find('/'));
        out += '/';
        out += !full && is_path_word(segment) ? segment : kFoldedId;
        path.remove_prefix(segment.size());
    }
}

Credential credential_in(std::string_view field_name, std::uint64_t seed) {
    thread_local std::array<std::pair<std::uint64_t, Credential>, 512> names{};
    const std::uint64_t hash = chained_hash(seed, field_name);
    auto& [known, answer] = names[hash % names.size()];
    if (std::exchange(known, hash) != hash) {
        answer = config::varies_per_request(field_name) ? Credential::kVarying : Credential::kStable;
        if (!config::identifies_caller(field_name)) answer = Credential::kNone;
    }
    return answer;
}

std::optional<bool> RepeatObserver::find_copy(const ObservedRequest& request) {
    const std::uint64_t digest = *request.digest >> 1;
    const std::size_t index = digest % (kDigestsMax / 4);
    const std::lock_guard lock(locks_[index % locks_.size()].mutex);
    auto& bucket = buckets_[index].seen;
    auto* seen = std::ranges::find_if(bucket, [&](const Seen& one) { return one.digest == digest; });
    std::optional<bool> earlier;
    if (seen == bucket.end()) {
        seen = std::ranges::min_element(bucket, {}, &Seen::ended);
    } else if (request.has_key || request.began <= seen->ended + kWindow) {
        earlier = seen->succeeded != 0;
    }
    *seen = {digest, request.succeeded || earlier.value_or(false), request.ended};
    return earlier;
}

bool RepeatObserver::record(unsigned worker, const ObservedRequest& request) {
    const std::optional<bool> earlier = request.digest ? find_copy(request) : std::nullopt;
    Cell& cell = cells_[worker];
    fold_ids(request.path, cell.folded);
    const std::uint64_t id =
        chained_hash(chained_hash(chained_hash(seed_, request.route), request.method), cell.folded);
    const std::lock_guard lock(locks_[id % paths_.size()].mutex);
    auto& rows = paths_[id % paths_.size()];
    auto* row = std::ranges::find(rows, id, &PathRepeats::id);
    if (row == rows.end()) {
        row = std::ranges::min_element(rows, {}, [](auto& r) { return std::pair(r.repeats, r.requests); });
        *row = {std::string(request.route), std::string(request.method), cell.folded, request.grpc, id};
    }
    ++row->requests;
    if (!earlier) return false;
    ++row->repeats;
    if (request.has_key) ++row->repeats_with_key;
    if (request.succeeded && *earlier) ++row->both_succeeded;
    return true;
}

std::vector<PathRepeats> RepeatObserver::repeated_paths() const {
    std::vector<PathRepeats> out;
    for (std::size_t i = 0; i < paths_.size(); ++i) {
        const std::lock_guard lock(locks_[i].mutex);
        std::ranges::copy_if(paths_[i], std::back_inserter(out), [](auto& row) { return row.repeats != 0; });
    }
    std::ranges::stable_sort(out, std::greater{}, &PathRepeats::repeats);
    return out;
}

}  // namespace outrider::proxy
