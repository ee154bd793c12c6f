// One event loop: time, deadlines, tasks from other threads, the shared read buffer and the write batch.
//
// A loop runs entirely on the thread that calls run(). Other threads may call only post() and stop().
//
// The write batch. Writes of one event (a read callback, a timer) are coalesced into one system call when the
// event ends or when another stream writes: a head built here and a body still lying in the read buffer go
// out together without being copied. Every callback from libuv runs inside a Loop::Event; when it ends, the
// batch is flushed and the streams that were blocked or broken by it are told.
//
// Deferred deletion. An object that may end inside one of its own callbacks stops its work at once, and
// passes itself to defer_delete(). The loop frees the object when the event ends, so no caller's frame can
// dangle.
//
// The outbox. A stream may let a small batch wait for the turn's end (TcpStream::defer_small_writes). Many
// writes in a row cost less than writes between reads: caches stay warm, and a sleeping peer wakes less
// often. Every other write sends the outbox first, so the writes of a loop keep their order.
//
// Memory: each loop has one read buffer (128 KiB), one batch text and one outbox (64 KiB each). Idle
// connections hold none of them.
#pragma once

#include <array>
#include <atomic>
#include <functional>
#include <memory>
#include <mutex>
#include <optional>
#include <span>
#include <string>
#include <unordered_map>
#include <vector>

#include <uv.h>

#include "base/budget.h"
#include "base/list.h"
#include "base/result.h"
#include "base/time.h"
#include "base/timer_wheel.h"

namespace outrider::uv {

class Loop;
class TcpStream;
class TlsLoopState;

// An object with work for the end of a turn derives from this; see Loop::add_turn_end().
class TurnEnd {
  public:
    TurnEnd() = default;
    TurnEnd(const TurnEnd&) = delete;
    TurnEnd& operator=(const TurnEnd&) = delete;
    virtual ~TurnEnd();  // removes the hook

  protected:
    virtual void on_turn_end() = 0;

  private:
    friend class Loop;
    Loop* added_to_ = nullptr;
};

// An object that its loop frees after the current event derives from this; see Loop::defer_delete().
class DeferredDeletable {
  public:
    // Puts the object into the list that owns it. That is the loop's list, unless the object still has work.
    struct Link final : Linked {
        explicit Link(DeferredDeletable& of) : object(of) {}
        DeferredDeletable& object;
    };

  protected:
    virtual ~DeferredDeletable() = default;
    Link& owner_link() { return owner_link_; }

  private:
    friend class Loop;
    // A pooled object overrides this to return to its pool.
    virtual void destroy() { delete this; }

    Link owner_link_{*this};
};

// The process's clock of MonotonicTimeline; the only place besides Loop that reads it.
Instant read_clock();
WallTime read_wall_clock();
// CLOCK_BOOTTIME, which goes on while the machine sleeps. Not comparable with read_clock().
Instant read_boot_clock();

class Loop {
  public:
    static constexpr std::size_t kReadBuffer = 128 * 1024;
    static constexpr std::size_t kBatchText = 64 * 1024;
    static constexpr std::size_t kBatchPieces = 64;
    static constexpr std::size_t kOutboxBytes = 64 * 1024;
    static constexpr std::size_t kOutboxWrites = 64;

    Loop();
    ~Loop();
    Loop(const Loop&) = delete;
    Loop& operator=(const Loop&) = delete;

    uv_loop_t* raw() { return &loop_; }

    // Until stop(). Handles that are still open are closed by their owners before the Loop dies.
    void run();
    void stop();  // any thread

    // The time of this turn of the loop: read once, when first asked for.
    Instant now() {
        if (!now_valid_) refresh_now();
        return now_;
    }
    WallTime wall() {
        if (!now_valid_) refresh_now();
        return wall_;
    }

    // Counts the turns. What is read in a turn was there when the turn's poll returned.
    std::uint64_t turn() const { return turn_; }

    TimerWheel& timers() { return timers_; }
    void schedule(Timer& timer, Duration after) { timers_.schedule(timer, now() + after); }
    void cancel(Timer& timer) { timers_.cancel(timer); }

    // Runs `task` on the loop's thread. Any thread; tasks of one thread keep their order.
    void post(std::function<void()> task);

    // Runs `hook` once at the end of this turn, inside an Event: after all events and timers, and before the
    // loop may sleep. So the output of many events can be sent in one system call. Adding a hook twice
    // changes nothing. A hook that is added while hooks run still runs in this turn, even if it adds itself.
    void add_turn_end(TurnEnd& hook);

    // Takes `object` over, and frees it when the current event ends. Outside an event, that happens before
    // the loop sleeps or is destroyed. This never allocates. The object's timers must be cancelled already.
    void defer_delete(DeferredDeletable& object) { to_delete_.push_back(object.owner_link_); }
    // Frees the deferred objects now. None of them may have a function on the stack.
    void delete_deferred();

    // Runs `f` after `delay` on this loop, once. For rare things; connections have their own Timer.
    void after(Duration delay, std::function<void()> f);

    // Sends the batch and the outbox now. Call this before freeing memory that was passed to write_stable().
    void flush() {
        flush_batch();
        send_outbox();
    }

    std::span<char> read_buffer() { return {read_buffer_.get(), kReadBuffer}; }
    TlsLoopState& tls_state();
    // Counts the memory and the sockets that the requests of this loop hold.
    Budget& budget() { return budget_; }

    // Scope of one event: the outermost one flushes at its end.
    class Event {
      public:
        explicit Event(Loop& loop) : loop_(loop) { ++loop_.event_depth_; }
        ~Event() {
            if (loop_.event_depth_ == 1) loop_.finish_event();
            --loop_.event_depth_;
        }
        Event(const Event&) = delete;
        Event& operator=(const Event&) = delete;

      private:
        Loop& loop_;
    };

  private:
    friend class TcpStream;
    friend class TurnEnd;
    class OneShot;

    struct Batch {
        TcpStream* owner = nullptr;
        std::array<uv_buf_t, kBatchPieces> pieces{};
        unsigned piece_count = 0;
        std::size_t bytes = 0;
        std::unique_ptr<char[]> text;
        std::size_t text_used = 0;
        std::vector<std::unique_ptr<char[]>> large;  // texts that do not fit
    };

    // The writes lie in `bytes` in the order of `streams`. A stream is listed at most once, and knows the
    // size.
    struct Outbox {
        std::vector<TcpStream*> streams;
        std::unique_ptr<char[]> bytes;
        std::size_t used = 0;
    };

    void refresh_now();
    void finish_event();
    void notify_streams();
    void flush_batch();
    void send_outbox();
    void notify_later(TcpStream& stream);
    void forget(TcpStream& stream);
    void run_tasks();
    void run_turn_ends();
    void arm_timer();

    Budget budget_;
    uv_loop_t loop_{};
    uv_timer_t timer_{};
    uv_prepare_t prepare_{};
    uv_async_t async_{};
    std::optional<Instant> armed_for_;
    Instant now_{};
    WallTime wall_{};
    bool now_valid_ = false;
    std::uint64_t turn_ = 0;
    std::int64_t wall_offset_nanos_ = 0;
    Instant wall_checked_{};
    unsigned event_depth_ = 0;

    TimerWheel timers_;
    Batch batch_;
    Outbox outbox_;
    std::vector<TcpStream*> to_notify_;
    List<DeferredDeletable::Link> to_delete_;
    std::unordered_map<Timer*, std::unique_ptr<Timer>> one_shots_;
    std::unique_ptr<char[]> read_buffer_;
    std::unique_ptr<TlsLoopState> tls_state_;  // created on first use
    std::vector<TurnEnd*> turn_ends_;          // null: gone meanwhile

    std::mutex tasks_mutex_;
    std::vector<std::function<void()>> tasks_;
    std::vector<std::function<void()>> running_tasks_;
    std::atomic<bool> stopping_{false};
};

// An operating-system error number as a short text ("connection refused").
std::string error_text(int uv_error);
// Returns "what: connection refused".
inline Error os_error(std::string_view what, int uv_error) {
    return Error{error_text(uv_error)}.with_context(what);
}
// Returns true if this process lacks a descriptor, port or memory. Such an error says nothing about the peer.
bool is_resource_shortage(int uv_error);
// Describes a connection's end, with "it" meaning the peer; 0 means EOF. Depending on timing, one close
// appears as EOF, EPIPE or ECONNRESET, so these share one text.
std::string end_text(int uv_error);

}  // namespace outrider::uv
