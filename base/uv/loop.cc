#include "base/uv/loop.h"

#include <ctime>
#include <utility>

#include "base/check.h"
#include "base/uv/secure_stream.h"
#include "base/uv/tcp_stream.h"

namespace outrider::uv {
namespace {

std::int64_t clock_nanos(clockid_t clock) {
    timespec ts{};
    ::clock_gettime(clock, &ts);
    return static_cast<std::int64_t>(ts.tv_sec) * 1'000'000'000 + ts.tv_nsec;
}

}  // namespace

Instant read_clock() {
    return Instant(Duration(clock_nanos(CLOCK_MONOTONIC)));
}

Instant read_boot_clock() {
    return Instant(Duration(clock_nanos(CLOCK_BOOTTIME)));
}

WallTime read_wall_clock() {
    return {clock_nanos(CLOCK_REALTIME) / 1000};
}

std::string error_text(int uv_error) {
    char buffer[128];
    return uv_strerror_r(uv_error, buffer, sizeof buffer);
}

bool is_resource_shortage(int uv_error) {
    switch (uv_error) {
        case UV_EMFILE:
        case UV_ENFILE:
        case UV_ENOMEM:
        case UV_ENOBUFS:
        case UV_EADDRNOTAVAIL:
        case UV_EAGAIN:
            return true;
        default:
            return false;
    }
}

std::string end_text(int uv_error) {
    if (uv_error == 0 || uv_error == UV_EPIPE || uv_error == UV_ECONNRESET) return "it closed the connection";
    return error_text(uv_error);
}

Loop::Loop() : timers_(read_clock()), read_buffer_(std::make_unique_for_overwrite<char[]>(kReadBuffer)) {
    batch_.text = std::make_unique_for_overwrite<char[]>(kBatchText);
    outbox_.bytes = std::make_unique_for_overwrite<char[]>(kOutboxBytes);

    require(uv_loop_init(&loop_) == 0, "an event loop can be made");
    loop_.data = this;
    uv_timer_init(&loop_, &timer_);
    uv_prepare_init(&loop_, &prepare_);
    const auto on_wakeup = [](uv_async_t* handle) {
        auto& loop = *static_cast<Loop*>(handle->data);
        loop.run_tasks();
        loop.resume_postponed_streams();
    };
    require(uv_async_init(&loop_, &async_, on_wakeup) == 0, "an async handle can be made");
    timer_.data = this;
    prepare_.data = this;
    async_.data = this;

    // libuv runs this callback right before each poll, so it ends the turn.
    uv_prepare_start(&prepare_, [](uv_prepare_t* handle) {
        auto& loop = *static_cast<Loop*>(handle->data);
        loop.evict_if_needed();
        // Repeat until nothing is left. The output of a TurnEnd hook may block or break a stream, whose owner
        // is then notified and may add another hook.
        while (!loop.turn_ends_.empty() || !loop.outbox_.streams.empty() || !loop.to_delete_.empty())
            loop.run_turn_ends();
        loop.schedule_postponed_streams();
        loop.arm_timer();
        ++loop.turn_;
        loop.now_valid_ = false;  // the next poll may sleep
    });
}

Loop::~Loop() {
    delete_deferred();
    {
        // Tasks that have not run are dropped, because the objects that they use may be gone.
        const std::lock_guard lock(tasks_mutex_);
        tasks_.clear();
    }
    for (uv_handle_t* handle :
         {reinterpret_cast<uv_handle_t*>(&timer_), reinterpret_cast<uv_handle_t*>(&prepare_),
          reinterpret_cast<uv_handle_t*>(&async_)}) {
        uv_close(handle, nullptr);
    }
    uv_run(&loop_, UV_RUN_DEFAULT);
    require(uv_loop_close(&loop_) == 0, "every handle is closed before its loop");
}

// Returns true if it is time to measure the unread input in this loop's sockets. That input matters because
// cgroup v2 counts it as the process's memory, and clients may send faster than the loop reads.
//
// Short turns need no measurement here. Each turn reads every ready socket, and a stream that leaves input
// unread measures that input in TcpStream::may_read(). Unmeasured input therefore piles up only during a long
// turn. A measurement is due once the turn has lasted long enough for new input to fill the rest of the
// memory budget.
bool Loop::measurement_is_due() {
    if (!evict_) return false;
    constexpr std::int64_t kInputBytesPerNanosecond = 4;  // 32 Gbit/s
    const Duration time_to_fill = std::chrono::nanoseconds(budget_.free_bytes() / kInputBytesPerNanosecond);
    const Instant due = std::max(now(), measured_at_) + time_to_fill;
    return read_clock() >= std::max(due, measuring_pauses_until_);
}

void Loop::measure_unread_input_if_due() {
    if (measurement_is_due()) measure_unread_input();
}

// `may_run_tasks` is false if libuv is about to read the same socket again. A task must not run between two
// such reads, because it could start a new request on that socket.
void Loop::after_socket_event(bool may_run_tasks) {
    if (measurement_is_due()) {
        // Run the posted tasks first. Some of them hand over connections that another loop has accepted, and
        // the unread input of those connections must be measured too.
        if (may_run_tasks) run_tasks();
        measure_unread_input();
    }
    evict_if_needed();
}

// A measurement costs one system call per socket, so measurements are limited to a fifth of the loop's time.
// The cost is taken as CPU time rather than elapsed time, because input keeps arriving while the thread waits
// for a processor.
void Loop::measure_unread_input() {
    const std::int64_t cpu_before = clock_nanos(CLOCK_THREAD_CPUTIME_ID);
    for (StreamLink& reader : readers_)
        reader.stream.measure_unread_input();
    const Duration cost(clock_nanos(CLOCK_THREAD_CPUTIME_ID) - cpu_before);
    measured_at_ = read_clock();
    measuring_pauses_until_ = measured_at_ + 4 * cost;
}

TlsLoopState& Loop::tls_state() {
    if (!tls_state_) tls_state_ = std::make_unique<TlsLoopState>(*this);
    return *tls_state_;
}

void Loop::run() {
    while (!stopping_.load(std::memory_order_acquire))
        uv_run(&loop_, UV_RUN_DEFAULT);
    send_outbox();
}

void Loop::stop() {
    post([this] {
        stopping_.store(true, std::memory_order_release);
        uv_stop(&loop_);
    });
}

void Loop::refresh_now() {
    now_ = read_clock();
    // The wall clock is only for logs and dates, so its offset is refreshed just ten times per second.
    if (now_ - wall_checked_ > std::chrono::milliseconds(100)) {
        wall_checked_ = now_;
        wall_offset_nanos_ = clock_nanos(CLOCK_REALTIME) - now_.time_since_epoch().count();
    }
    wall_.unix_micros = (now_.time_since_epoch().count() + wall_offset_nanos_) / 1000;
    now_valid_ = true;
}

void Loop::arm_timer() {
    const auto wake = timers_.next_wakeup();
    if (wake == armed_for_) return;
    armed_for_ = wake;
    if (!wake) {
        uv_timer_stop(&timer_);
        return;
    }
    now_valid_ = false;
    const Duration wait = *wake - now();
    // The delay is rounded up, and libuv's cached time is refreshed first.
    const auto millis =
        wait <= Duration(0) ? 0 : static_cast<std::uint64_t>((wait.count() + 999'999) / 1'000'000);
    uv_update_time(&loop_);
    uv_timer_start(
        &timer_,
        [](uv_timer_t* handle) {
            auto& loop = *static_cast<Loop*>(handle->data);
            loop.armed_for_.reset();
            loop.now_valid_ = false;
            const Event event(loop);
            loop.timers_.advance(loop.now());
        },
        millis, 0);
}

class Loop::OneShot final : public Timer {
  public:
    OneShot(Loop& loop, std::function<void()> task) : loop_(loop), task_(std::move(task)) {}

  private:
    void on_timeout(Instant) override {
        // `self` keeps this timer alive until its task has run.
        const auto self = std::move(loop_.one_shots_.at(this));
        loop_.one_shots_.erase(this);
        task_();
    }
    Loop& loop_;
    std::function<void()> task_;
};

void Loop::after(Duration delay, std::function<void()> task) {
    auto timer = std::make_unique<OneShot>(*this, std::move(task));
    schedule(*timer, delay);
    one_shots_.emplace(timer.get(), std::move(timer));
}

void Loop::post(std::function<void()> task) {
    {
        const std::lock_guard lock(tasks_mutex_);
        tasks_.push_back(std::move(task));
    }
    uv_async_send(&async_);
}

void Loop::run_tasks() {
    const Event event(*this);
    {
        const std::lock_guard lock(tasks_mutex_);
        running_tasks_.swap(tasks_);
    }
    for (auto& task : running_tasks_)
        task();
    running_tasks_.clear();
}

// Arranges for the postponed streams to resume in the next turn. uv_async_send() keeps the next poll from
// sleeping, and its callback resumes the streams among that poll's other events.
void Loop::schedule_postponed_streams() {
    if (postponed_.empty()) return;
    while (StreamLink* const link = postponed_.front())
        resumable_.push_back(*link);
    uv_async_send(&async_);
}

// Resumes each stream in an event of its own, like a read, so that deferred deletions and evictions can free
// memory between streams.
void Loop::resume_postponed_streams() {
    while (StreamLink* const link = resumable_.front()) {
        link->leave_list();
        {
            const Event event(*this);
            link->stream.on_resumed();
        }
        after_socket_event(/*may_run_tasks=*/true);
    }
}

TurnEnd::~TurnEnd() {
    if (added_to_ == nullptr) return;
    for (TurnEnd*& entry : added_to_->turn_ends_) {
        if (entry == this) entry = nullptr;
    }
}

void Loop::add_turn_end(TurnEnd& hook) {
    if (hook.added_to_ != nullptr) return;
    hook.added_to_ = this;
    turn_ends_.push_back(&hook);
}

// Runs the TurnEnd hooks. This happens in libuv's prepare phase, which follows the timers and precedes the
// poll. If the hooks ran in the check phase, which follows the poll, output from a timer would have to wait
// until the poll returns.
void Loop::run_turn_ends() {
    const Event event(*this);
    for (std::size_t i = 0; i < turn_ends_.size(); ++i) {  // a hook may add hooks
        TurnEnd* const hook = turn_ends_[i];
        if (hook == nullptr) continue;
        turn_ends_[i] = nullptr;
        hook->added_to_ = nullptr;
        hook->on_turn_end();
    }
    turn_ends_.clear();
    flush();
}

void Loop::flush_batch() {
    TcpStream* owner = batch_.owner;
    if (owner == nullptr) return;
    batch_.owner = nullptr;
    owner->send_batch({batch_.pieces.data(), batch_.piece_count}, batch_.bytes);
    batch_.piece_count = 0;
    batch_.bytes = 0;
    batch_.text_used = 0;
    if (!batch_.large.empty()) batch_.large.clear();
}

void Loop::send_outbox() {
    char* next = outbox_.bytes.get();
    for (TcpStream* const stream : outbox_.streams) {
        uv_buf_t piece = uv_buf_init(next, std::exchange(stream->deferred_bytes_, 0));
        next += piece.len;
        stream->send_now({&piece, 1}, piece.len);
    }
    outbox_.streams.clear();
    outbox_.used = 0;
}

void Loop::finish_event() {
    // Delete before flushing, so that a request is gone from all gauges by the time its client has the
    // response.
    do {
        delete_deferred();
        flush_batch();
        notify_streams();
    } while (!to_delete_.empty());
}

void Loop::delete_deferred() {
    while (DeferredDeletable::Link* const link = to_delete_.front()) {
        link->leave_list();
        link->object.destroy();
    }
}

// A notified stream may write, and so block or break other streams. The list can therefore grow in this loop.
void Loop::notify_streams() {
    for (std::size_t i = 0; i < to_notify_.size(); ++i) {
        TcpStream* stream = to_notify_[i];
        if (stream == nullptr) continue;
        stream->notify_pending_ = false;
        to_notify_[i] = nullptr;
        stream->notify_owner();
        flush_batch();
    }
    to_notify_.clear();
}

void Loop::notify_later(TcpStream& stream) {
    if (stream.notify_pending_) return;
    stream.notify_pending_ = true;
    to_notify_.push_back(&stream);
}

void Loop::forget(TcpStream& stream) {
    if (batch_.owner == &stream) {
        batch_.owner = nullptr;
        batch_.piece_count = 0;
        batch_.bytes = 0;
        batch_.text_used = 0;
        batch_.large.clear();
    }

    if (!stream.notify_pending_) return;
    stream.notify_pending_ = false;
    for (TcpStream*& entry : to_notify_) {
        if (entry == &stream) entry = nullptr;
    }
}

}  // namespace outrider::uv
