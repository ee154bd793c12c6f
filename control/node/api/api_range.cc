// Serves range requests. A small range gets its response at once. A large range is read and sent in steps,
// between the node's other work and no faster than the client reads.
#include <optional>
#include <string>
#include <utility>

#include "control/api/range_reply.h"
#include "control/node/api/handlers.h"

namespace outrider::node {
namespace {

// A reply's memory use is recounted at this interval. The memory use can grow while a slow client is reading.
// If the store compacts records that the reply still holds, those records count as the reply's memory.
constexpr Duration kRecountInterval = std::chrono::seconds(1);

// The inherited timer calls count_memory() periodically.
class RangeCall final : public BufferedCall, private Timer {
  public:
    using BufferedCall::BufferedCall;

  private:
    void run() override;
    void on_readable() override { step(); }
    void on_response_drained() override {
        if (active() && sending_) step_later();
    }
    void on_timeout(Instant now) override;
    void release() override { reply_.reset(); }

    void step();
    void step_later();
    bool count_memory();

    std::optional<api::RangeReply> reply_;
    bool sending_ = false;
    bool step_queued_ = false;
};

void RangeCall::run() {
    auto& range = std::get<store::RangeRequest>(*request_);
    const store::Status status = store::Store::check(range, node().limits());
    if (status != store::Status::kOk) {
        refuse(api::problem_of(status));
        return;
    }

    const bool serializable = range.serializable;
    reply_.emplace(std::move(range), transport_->encoding());
    if (serializable) {
        step();
        return;
    }
    node().read(*this);
}

void RangeCall::step() {
    if (!reply_->prepare(node().store())) {
        if (count_memory()) step_later();
        return;
    }
    if (reply_->status() != store::Status::kOk) {
        refuse(api::problem_of(reply_->status()));
        return;
    }
    if (sending_ && client_.blocked()) return;

    std::string piece = reply_->next(server_.identity());
    const bool last = reply_->done();
    if (last && !sending_) {
        respond({200, "application/json", std::move(piece)});
        return;
    }
    if (!count_memory()) return;

    sending_ = true;
    const ActiveFlag still_active = active_flag();
    write(piece);
    if (*still_active) {
        if (last) {
            end_stream();
        } else {
            step_later();
        }
    }
}

void RangeCall::step_later() {
    if (step_queued_) return;
    step_queued_ = true;
    server_.run_later([this, still_active = active_flag()] {
        if (!*still_active) return;
        step_queued_ = false;
        step();
    });
}

// Reserves the reply's current memory. If the server does not have enough memory, it ends the call and
// returns false.
bool RangeCall::count_memory() {
    if (reserve(reply_->memory_bytes(node().store()))) {
        server_.loop().schedule(*this, kRecountInterval);
        return true;
    }
    if (sending_) {
        abort();
    } else {
        refuse(api::kTooManyRequests);
    }
    return false;
}

void RangeCall::on_timeout(Instant) {
    if (!active()) return;
    const uv::Loop::Event event(server_.loop());
    count_memory();
}

}  // namespace

ApiCall* new_range_call(CallSetup setup) {
    return new RangeCall(std::move(setup));
}

}  // namespace outrider::node
