#include "proxy/upstream/pipeline.h"

#include <algorithm>

#include "base/check.h"

namespace outrider::proxy {

Pipeline::Refusal Pipeline::refusal() const {
    if (end_ || last_response_) return Refusal::kEnded;
    return queue_.size() >= depth_ ? Refusal::kFull : Refusal::kNone;
}

void Pipeline::push(PipelineRequestId id, bool repeated) {
    require(refusal() == Refusal::kNone, "push() needs a pipeline that accepts requests");
    queue_.push_back({.id = id, .repeated = repeated});
}

Pipeline::Entry* Pipeline::find(PipelineRequestId id) {
    if (queue_.empty()) return nullptr;
    // Ids are mostly consecutive, and the queue may hold hundreds of requests.
    const std::uint64_t guess =
        static_cast<std::uint64_t>(id) - static_cast<std::uint64_t>(queue_.front().id);
    if (guess < queue_.size() && queue_[guess].id == id) return &queue_[guess];
    const auto found =
        std::find_if(queue_.begin(), queue_.end(), [id](const Entry& entry) { return entry.id == id; });
    return found == queue_.end() ? nullptr : &*found;
}

void Pipeline::sending(PipelineRequestId id) {
    Entry* entry = find(id);
    if (entry != nullptr && entry->stage == Stage::kUnsent) entry->stage = Stage::kSending;
    in_flight_peak_ = std::max(in_flight_peak_, alone_ ? 1 : queue_.size());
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

Pipeline::Delivery Pipeline::response_head(ResponseHead head) {
    if (end_) return {};
    if (queue_.empty() || queue_.front().stage == Stage::kUnsent || responding_)
        return {.to = std::nullopt, .unfinished = finish(PipelineEnd::kUnsolicited)};
    responding_ = true;
    Delivery delivery{.to = front_client(), .unfinished = {}};
    const bool http10 = head.version_minor == 0;
    if (http10 || !head.keep_alive) {
        last_response_ = http10 ? PipelineEnd::kHttp10 : PipelineEnd::kClosed;
        hand_back(1, /*unprocessed=*/true, delivery.unfinished);
    } else if (queue_.front().stage != Stage::kSent) {
        last_response_ = PipelineEnd::kEarlyResponse;
        hand_back(1, /*unprocessed=*/true, delivery.unfinished);  // later requests are still unsent
    }

    return delivery;
}

Pipeline::Delivery Pipeline::response_end() {
    if (end_) return {};
    require(responding_, "response_end() must follow response_head()");
    Delivery delivery{.to = front_client(), .unfinished = {}};
    responding_ = false;
    alone_ = false;
    ++completed_;
    if (queue_.size() > 1 && queue_[1].stage != Stage::kUnsent) ++completed_pipelined_;
    queue_.pop_front();
    if (last_response_) delivery.unfinished = finish(*last_response_);
    return delivery;
}

Unfinished Pipeline::broke() {
    return finish(queue_.empty() ? PipelineEnd::kIdle : PipelineEnd::kBroke);
}

Unfinished Pipeline::release_behind() {
    Unfinished unfinished;
    if (end_ || queue_.empty()) return unfinished;
    if (!last_response_) last_response_ = PipelineEnd::kCanceled;
    hand_back(1, /*unprocessed=*/false, unfinished);
    return unfinished;
}

Unfinished Pipeline::finish(PipelineEnd end) {
    Unfinished unfinished;
    if (end_) return unfinished;
    end_ = end;
    std::size_t first = 0;
    if (responding_) {
        if (!queue_.front().abandoned) unfinished.failed.push_back(queue_.front().id);
        ++unfinished_;
        first = 1;
    }

    unfinished.start_alone = queue_.size() > first && end != PipelineEnd::kClosed;
    hand_back(first, /*unprocessed=*/false, unfinished);
    queue_.clear();
    responding_ = false;
    return unfinished;
}

void Pipeline::hand_back(std::size_t first, bool unprocessed, Unfinished& out) {
    for (std::size_t i = first; i < queue_.size(); ++i) {
        ++unfinished_;
        const Entry& entry = queue_[i];
        if (entry.abandoned) continue;
        const bool may_have_executed = !unprocessed && entry.stage != Stage::kUnsent;
        if (may_have_executed && entry.repeated) {
            out.failed.push_back(entry.id);
        } else {
            out.resend.push_back({.id = entry.id, .repeated = entry.repeated || may_have_executed});
        }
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
    }

    return "unknown";
}

Pipeline::Start PipelineSupport::start(bool after_break) const {
    return proved_ && !after_break ? Pipeline::Start::kTogether : Pipeline::Start::kAlone;
}

void PipelineSupport::proved() {
    proved_ = true;
    short_pipelines_ = 0;
    unfit_.reset();
    retry_after_ = kRetryAfter;
}

std::optional<PipelineSupport::Unfit> PipelineSupport::ended(const Pipeline& pipeline, Instant now) {
    // A pipeline that opened before the upstream was found unfit shows nothing new.
    if (unfit_ && now < retry_at_) return std::nullopt;
    std::optional<Unfit> reason;
    const PipelineEnd end = pipeline.ended().value_or(PipelineEnd::kCanceled);
    if (end == PipelineEnd::kHttp10) reason = Unfit::kHttp10;

    // Servers send 408 before closing an idle connection. That is unsolicited too, but confuses no request.
    if (end == PipelineEnd::kUnsolicited && pipeline.unfinished() > 0) reason = Unfit::kUnsolicited;
    const bool broke = end == PipelineEnd::kBroke && pipeline.in_flight_peak() >= 2;
    if (broke || end == PipelineEnd::kClosed) {
        const bool same_event = short_pipelines_ > 0 && now - last_end_ < kSameEvent;
        if (pipeline.completed() < kResponsesMin && !same_event) {
            last_end_ = now;
            ++short_pipelines_;
            if (short_pipelines_ >= kEndsMax) reason = broke ? Unfit::kBreaks : Unfit::kCloses;
        }
    }

    if (!reason) return std::nullopt;
    if (unfit_) retry_after_ = std::min(2 * retry_after_, kRetryAfterMax);
    unfit_ = reason;
    retry_at_ = now + retry_after_;
    proved_ = false;
    short_pipelines_ = 0;
    return reason;
}

}  // namespace outrider::proxy
