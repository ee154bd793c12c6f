#include "proxy/upstream/pipeline.h"

#include <algorithm>

#include "base/check.h"
#include "base/contains.h"

namespace outrider::proxy {

RequestTag tag_of(std::string_view request_id) {
    return request_id.empty() ? RequestTag::kNone : RequestTag{std::hash<std::string_view>{}(request_id)};
}

Pipeline::Refusal Pipeline::refusal() const {
    if (end_ || last_response_) return Refusal::kEnded;
    return queue_.size() >= depth_ ? Refusal::kFull : Refusal::kNone;
}

std::size_t Pipeline::sendable(std::size_t pair_bytes) const {
    if (proof_ == Proof::kPassed) return depth_;
    const bool awaits_response = !queue_.empty() && queue_.front().stage != Stage::kUnsent;
    if (awaits_response) return 0;
    // A verified pipeline that is still open has had an echo in each of its responses.
    const bool may_pair = order_ == ResponseOrder::kTrusted || completed_ != 0;
    return may_pair && pair_bytes <= kProofBytesMax ? 2 : 1;
}

bool Pipeline::carries(RequestTag tag) const {
    return std::ranges::find(queue_, tag, &Entry::tag) != queue_.end();
}

void Pipeline::push(PipelineRequestId id, RequestTag tag) {
    require(refusal() == Refusal::kNone, "push() needs a pipeline that accepts requests");
    queue_.push_back({.id = id, .tag = tag});
}

Pipeline::Entry* Pipeline::find(PipelineRequestId id) {
    if (queue_.empty()) return nullptr;
    // IDs are mostly consecutive, so guess the position first instead of searching hundreds of requests.
    const std::uint64_t guess =
        static_cast<std::uint64_t>(id) - static_cast<std::uint64_t>(queue_.front().id);
    if (guess < queue_.size() && queue_[guess].id == id) return &queue_[guess];
    const auto found =
        std::find_if(queue_.begin(), queue_.end(), [id](const Entry& entry) { return entry.id == id; });
    return found == queue_.end() ? nullptr : &*found;
}

void Pipeline::sending(PipelineRequestId id) {
    Entry* entry = find(id);
    if (entry == nullptr) return;
    entry->stage = Stage::kSending;
    if (proof_ == Proof::kNotBegun && entry != &queue_.front()) proof_ = Proof::kFirstDue;
}

void Pipeline::sent(PipelineRequestId id) {
    if (Entry* entry = find(id)) entry->stage = Stage::kSent;
}

bool Pipeline::cancel_request(PipelineRequestId id) {
    const auto found =
        std::find_if(queue_.begin(), queue_.end(), [id](const Entry& entry) { return entry.id == id; });
    if (found == queue_.end()) return false;
    if (found->stage != Stage::kUnsent) {
        found->abandoned = true;
        return false;
    }
    queue_.erase(found);
    return true;
}

std::optional<PipelineRequestId> Pipeline::front() const {
    if (queue_.empty()) return std::nullopt;
    return queue_.front().id;
}

std::optional<PipelineRequestId> Pipeline::front_client() const {
    if (queue_.front().abandoned) return std::nullopt;
    return queue_.front().id;
}

bool Pipeline::names_later_request(RequestTag tag) const {
    if (tag == RequestTag::kNone || tag == queue_.front().tag) return false;
    const auto is_named = [tag](const Entry& one) { return one.tag == tag && one.stage != Stage::kUnsent; };
    return std::ranges::any_of(queue_, is_named) || contains(handed_back_, tag);
}

bool Pipeline::lacks_echo(const ResponseHead& head) const {
    return order_ == ResponseOrder::kVerified &&
           (head.tag == RequestTag::kNone || head.tag != queue_.front().tag);
}

std::optional<PipelineEnd> Pipeline::why_withheld(const ResponseHead& head) const {
    if (queue_.empty() || queue_.front().stage == Stage::kUnsent || responding_)
        return PipelineEnd::kUnsolicited;
    if (names_later_request(head.tag)) return PipelineEnd::kReordered;
    const bool others_were_sent =
        !handed_back_.empty() || (queue_.size() > 1 && queue_[1].stage != Stage::kUnsent);
    if (others_were_sent && lacks_echo(head)) return PipelineEnd::kNoEcho;
    if (!awaits_proof()) return std::nullopt;

    // The "proof" tests whether the server handles two requests that arrive together (pipeline.h), and this
    // response is for the second of them. If the server has discarded the start of the second request, it
    // responds to the remaining bytes with 400. If it has discarded the whole request, it may send 408 before
    // it closes the idle connection.
    if (head.status == 400 || head.status == 408) return PipelineEnd::kProofFailed;
    const bool has_stalled = last_response_.has_value();
    return has_stalled ? std::optional(PipelineEnd::kProofLate) : std::nullopt;
}

Pipeline::Delivery Pipeline::response_head(ResponseHead head) {
    if (end_) return {};
    if (const auto why = why_withheld(head)) return {.to = std::nullopt, .unfinished = finish(*why)};
    responding_ = true;
    Delivery delivery{.to = front_client(), .unfinished = {}};
    const bool http10 = head.version_minor == 0;
    if (http10 || !head.keep_alive) {
        last_response_ = http10 ? PipelineEnd::kHttp10 : PipelineEnd::kClosed;
        hand_back(1, delivery.unfinished);
    } else if (queue_.front().stage != Stage::kSent) {
        last_response_ = PipelineEnd::kEarlyResponse;
        hand_back(1, delivery.unfinished);  // later requests are still unsent
    } else if (lacks_echo(head)) {
        last_response_ = PipelineEnd::kNoEcho;
        hand_back(1, delivery.unfinished);
    }

    return delivery;
}

Pipeline::Delivery Pipeline::response_end() {
    if (end_) return {};
    require(responding_, "response_end() must follow response_head()");
    Delivery delivery{.to = front_client(), .unfinished = {}};
    responding_ = false;
    if (proof_ != Proof::kNotBegun) proof_ = proof_ == Proof::kFirstDue ? Proof::kSecondDue : Proof::kPassed;
    ++completed_;
    if (queue_.size() > 1 && queue_[1].stage != Stage::kUnsent) ++completed_pipelined_;
    queue_.pop_front();
    if (last_response_) delivery.unfinished = finish(*last_response_);
    return delivery;
}

Unfinished Pipeline::broke() {
    if (awaits_proof()) return finish(PipelineEnd::kProofFailed);
    return finish(queue_.empty() ? PipelineEnd::kIdle : PipelineEnd::kBroke);
}

Unfinished Pipeline::release_behind() {
    Unfinished unfinished;
    if (end_ || queue_.empty()) return unfinished;
    if (!last_response_) last_response_ = PipelineEnd::kCanceled;
    if (Entry& front = queue_.front(); awaits_proof() && !front.abandoned) {
        unfinished.resend.push_back(front.id);
        front.abandoned = true;
    }
    hand_back(1, unfinished);
    return unfinished;
}

Unfinished Pipeline::finish(PipelineEnd end) {
    Unfinished unfinished;
    if (end_) return unfinished;
    end_ = end;
    std::size_t first = 0;
    if (responding_) {
        unfinished.failed = front_client();
        ++unfinished_;
        first = 1;
    }

    hand_back(first, unfinished);
    queue_.clear();
    responding_ = false;
    return unfinished;
}

void Pipeline::hand_back(std::size_t first, Unfinished& out) {
    for (std::size_t i = first; i < queue_.size(); ++i) {
        ++unfinished_;
        const Entry& entry = queue_[i];
        if (entry.stage != Stage::kUnsent) handed_back_.push_back(entry.tag);
        if (!entry.abandoned) out.resend.push_back(entry.id);
    }

    queue_.resize(std::min(first, queue_.size()));
}

std::string_view to_text(PipelineSupport::Unfit unfit) {
    switch (unfit) {
        case PipelineSupport::Unfit::kHttp10:
            return "it responds in HTTP/1.0";
        case PipelineSupport::Unfit::kUnsolicited:
            return "it sent an unsolicited response";
        case PipelineSupport::Unfit::kCloses:
            return "it closes its connections after a few responses";
        case PipelineSupport::Unfit::kBreaks:
            return "its connections break whenever more than one request waits on them";
        case PipelineSupport::Unfit::kDiscards:
            return "it has not served the second of two requests that were sent together";
        case PipelineSupport::Unfit::kNoEcho:
            return "it did not echo X-Request-Id, and pipelining.trust_order is not set";
    }

    return "unknown";
}

void PipelineSupport::mark_fit() {
    short_pipelines_ = 0;
    unfit_.reset();
    retry_after_ = kRetryAfter;
}

std::optional<PipelineSupport::Unfit> PipelineSupport::ended(const Pipeline& pipeline, Instant now) {
    const PipelineEnd end = pipeline.ended().value_or(PipelineEnd::kCanceled);
    if (end == PipelineEnd::kProofLate && unfit_ == Unfit::kDiscards) mark_fit();

    // If the upstream is already considered unfit for pipelining, this pipeline was opened before that
    // decision, and its end adds no information.
    if (!can_pipeline(now)) return std::nullopt;
    if (end == PipelineEnd::kHttp10) return mark_unfit(Unfit::kHttp10, now);
    if (end == PipelineEnd::kProofFailed) return mark_unfit(Unfit::kDiscards, now);
    if (end == PipelineEnd::kNoEcho) return mark_unfit(Unfit::kNoEcho, now);

    // Servers send an unsolicited 408 before closing an idle connection. That is harmless as long as no
    // request is in flight.
    if (end == PipelineEnd::kUnsolicited && pipeline.unfinished() > 0)
        return mark_unfit(Unfit::kUnsolicited, now);

    const bool broke = end == PipelineEnd::kBroke && pipeline.has_pipelined();
    if (!broke && end != PipelineEnd::kClosed) return std::nullopt;
    const bool same_event = short_pipelines_ > 0 && now - last_end_ < kSameEvent;
    if (pipeline.completed() >= kResponsesMin || same_event) return std::nullopt;
    last_end_ = now;
    ++short_pipelines_;
    if (short_pipelines_ < kEndsMax) return std::nullopt;
    return mark_unfit(broke ? Unfit::kBreaks : Unfit::kCloses, now);
}

std::optional<PipelineSupport::Unfit> PipelineSupport::stalled(const Pipeline& pipeline, Instant now) {
    if (!pipeline.awaits_proof() || !can_pipeline(now)) return std::nullopt;
    return mark_unfit(Unfit::kDiscards, now);
}

PipelineSupport::Unfit PipelineSupport::mark_unfit(Unfit reason, Instant now) {
    if (unfit_) retry_after_ = std::min(2 * retry_after_, kRetryAfterMax);
    unfit_ = reason;
    retry_at_ = now + retry_after_;
    short_pipelines_ = 0;
    return reason;
}

}  // namespace outrider::proxy
