#include "proxy/telemetry/repeats.h"

#include <algorithm>
#include <functional>
#include <iterator>
#include <utility>

#include <xxhash.h>

#include "base/check.h"
#include "config/text/credentials.h"
#include "proxy/telemetry/folded_path.h"

namespace outrider::proxy {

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

bool RepeatObserver::record(const ObservedRequest& request) {
    const std::optional<bool> earlier = request.digest ? find_copy(request) : std::nullopt;
    FoldedPathBuffer buffer;
    const std::string_view folded = fold_ids(request.path, buffer);
    const std::uint64_t id =
        chained_hash(chained_hash(chained_hash(seed_, request.route), request.method), folded);
    const std::lock_guard lock(locks_[id % paths_.size()].mutex);
    auto& rows = paths_[id % paths_.size()];
    auto* row = std::ranges::find(rows, id, &PathRepeats::id);
    if (row == rows.end()) {
        row = std::ranges::min_element(rows, {}, [](auto& r) { return std::pair(r.repeats, r.requests); });
        *row = {std::string(request.route), std::string(request.method), std::string(folded), request.grpc,
                id};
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
