#include "filters/batch/split_proofs.h"

#include <algorithm>

namespace outrider::filters {

BatchOutcome SplitProofs::outcome(std::uint64_t target, Instant now) const {
    const auto found = proofs_.find(target);
    if (found == proofs_.end()) return BatchOutcome::kUnproven;
    if (now < found->second.pause_ends) return BatchOutcome::kUnsplittable;
    return found->second.proven ? BatchOutcome::kShared : BatchOutcome::kUnproven;
}

SplitProofs::Proof& SplitProofs::find_or_add(std::uint64_t target, Instant now) {
    if (proofs_.size() >= kTargetsMax && !proofs_.contains(target)) make_room(now);
    return proofs_[target];
}

std::shared_ptr<ResponseHistory> SplitProofs::history(std::uint64_t target, Instant now) {
    return find_or_add(target, now).history;
}

void SplitProofs::record(std::uint64_t target, const Response& response, Instant now) {
    Proof& proof = find_or_add(target, now);
    // Calls that were already in flight when batching was paused must not end the pause or double its length.
    const bool paused = now < proof.pause_ends;
    proof.proven = response.split && !paused;
    if (proof.proven && response.shared) proof.next_pause = kPauseMin;
    if (response.split) return;

    proof.sent_too_many |= response.surplus > 0;
    proof.sent_too_few |= response.surplus < 0;
    if (!response.safe) {
        proof.pause_ends = Instant::max();
    } else if (response.surplus != 0 && proof.sent_too_many && proof.sent_too_few) {
        proof.pause_ends = now + kPauseAfterMiscounts;
    } else if (!paused) {
        proof.pause_ends = now + proof.next_pause;
        proof.next_pause = std::min(2 * proof.next_pause, kPauseMax);
    }
    last_pause_ends_ = std::max(last_pause_ends_, proof.pause_ends);
}

// Evicts the targets that are not paused. If that frees too little, evicts all targets. Evicting a proven
// target is harmless, because its next response proves again that it can be batched. Paused targets are
// evicted only as a last resort, because forgetting a pause could make a call with several requests fail.
// Likewise, forgetting that a target gives sessions could cost a client its session.
void SplitProofs::make_room(Instant now) {
    const auto is_unused = [](const auto& one) { return one.second.history.use_count() == 1; };
    std::erase_if(proofs_, [&](const auto& one) {
        return is_unused(one) && now >= one.second.pause_ends && !one.second.history->gives_sessions;
    });
    if (proofs_.size() > kTargetsMax / 2) std::erase_if(proofs_, is_unused);
}

}  // namespace outrider::filters
