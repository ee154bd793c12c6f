// Wraps one libuv event loop. It provides the time, timers, tasks from other threads, and the buffers that
// its connections share. A loop runs entirely on the thread that calls run(). Other threads may call only
// post() and stop().
//
// A "turn" is one iteration of the loop, which polls once, or several times if each poll returns 1,024
// events. An "event" is one callback from libuv, such as a read or a timer. Every event runs inside a
// Loop::Event.
//
// The "write batch" gathers consecutive writes of one stream for a single system call. For example, new
// headers and a body that is still in the read buffer are sent together, without copying. The batch is
// flushed when another stream writes, or when the event ends. A stream learns of backpressure and write
// errors at the event's end.
//
// The "outbox" holds small batches until the turn's end, for streams that allow it
// (TcpStream::defer_small_writes()). Many writes in a row cost less than writes between reads: caches stay
// warm, and a sleeping peer wakes less often. Any write that is not deferred sends the outbox first, so the
// writes of a loop keep their order.
//
// A client's connection gets only a share of each turn (base/uv/fair_share.h). It postpones the rest of its
// input, and the loop resumes it in the next turn without sleeping.
//
// An object that may be destroyed inside one of its own callbacks stops its work at once, and passes itself
// to defer_delete(). The loop frees the object when the event ends, so no function on the stack can dangle.
//
// Each loop has 128 KiB for reads, and 64 KiB each for the batch and the outbox. An idle connection needs no
// buffer of its own.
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
#include "base/uv/fair_share.h"
#include "base/uv/splice_pipe.h"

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
    // Links the object into the list that owns it. That is the loop's list of objects to delete, or another
    // owner's list while the object still has work.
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

// Reads CLOCK_MONOTONIC. Code on a loop should prefer Loop::now(), which caches the value.
Instant read_clock();

// Reads CLOCK_REALTIME.
WallTime read_wall_clock();

// Reads CLOCK_BOOTTIME, which also advances while the machine is suspended. Never compare the
// result with read_clock().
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

    // Runs the loop until stop(). All handles must be closed by their owners before the Loop is destroyed.
    void run();

    // Makes run() return, after the tasks that are already posted. Any thread may call this. A stopped loop
    // cannot run again.
    void stop();

    // These two return a cached time. The clock is read at the first call after each poll, and
    // before timers fire.
    Instant now() {
        if (!now_valid_) refresh_now();
        return now_;
    }
    WallTime wall() {
        if (!now_valid_) refresh_now();
        return wall_;
    }

    // Returns the number of the current turn. A socket that is read in a turn was already readable when that
    // turn's poll returned.
    std::uint64_t turn() const { return turn_; }

    // Returns a number that changes with each poll. Only libuv's cached time reveals a further poll in a
    // turn.
    std::uint64_t poll_id() const { return turn_ + uv_now(&loop_); }

    TimerWheel& timers() { return timers_; }

    // Sets the timer's deadline to now() + `after`, and replaces any earlier deadline.
    void schedule(Timer& timer, Duration after) { timers_.schedule(timer, now() + after); }

    void cancel(Timer& timer) { timers_.cancel(timer); }

    // Runs `task` later on the loop's thread. Any thread may call this, and the tasks of one thread keep
    // their order. A task that is posted after stop() may never run.
    void post(std::function<void()> task);

    // Runs `hook` once at the end of this turn, inside an Event: after all events and timers, and before the
    // loop may sleep. So the output of many events can be sent in one system call. Adding a hook twice
    // changes nothing. A hook that is added while hooks run still runs in this turn, even if it adds itself.
    void add_turn_end(TurnEnd& hook);

    // Takes `object` over, and frees it when the current event ends. Outside an event, that happens before
    // the loop sleeps or is destroyed. This never allocates. The object's timers must be canceled already.
    void defer_delete(DeferredDeletable& object) { to_delete_.push_back(object.owner_link_); }

    // Frees the deferred objects now. None of them may have a function on the stack.
    void delete_deferred();

    // Runs `task` once, after `delay`. This call allocates and cannot be canceled, so the request path uses a
    // Timer instead.
    void after(Duration delay, std::function<void()> task);

    // Sends the batch and the outbox now. Call this before freeing memory that was passed to write_stable().
    void flush() {
        flush_batch();
        send_outbox();
    }

    // Returns the buffer into which all streams of this loop read. Each read overwrites the previous one.
    std::span<char> read_buffer() { return {read_buffer_.get(), kReadBuffer}; }

    // Lets the streams of this loop splice (TcpStream::splice_offer()). This takes two file descriptors.
    void enable_splicing() { pipe_.open(); }

    // Lets only about `count` accepted connections have a wide receive window. A further connection that
    // needs one takes it from the connection that has needed its own least recently. `count` must not be 0.
    void limit_wide_windows(std::size_t count) { wide_windows_max_ = count; }

    TlsLoopState& tls_state();

    // Counts the memory and the sockets that the requests of this loop hold.
    Budget& budget() { return budget_; }

    // `evict` runs after each read, each TCP connect and each turn if Budget::needs_eviction() is true. It
    // runs outside any event, so it may end any request.
    void set_evictor(std::function<void()> evict) { evict_ = std::move(evict); }

    // Keeps Budget::free_bytes() current during a long event. Between events the loop does that by itself.
    void measure_unread_input_if_due();

    // Marks the scope of one event. Scopes may nest. When the outermost scope ends, the loop frees the
    // deferred objects, flushes the write batch and notifies the streams.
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

    // Holds the unsent writes of `owner`. Each piece points into `text`, into `large`, or to memory that was
    // passed to write_stable().
    struct Batch {
        TcpStream* owner = nullptr;
        std::array<uv_buf_t, kBatchPieces> pieces{};
        unsigned piece_count = 0;
        std::size_t bytes = 0;
        std::unique_ptr<char[]> text;
        std::size_t text_used = 0;
        std::vector<std::unique_ptr<char[]>> large;  // texts that do not fit
    };

    // `bytes` holds the deferred writes in the order of `streams`. A stream is listed at most once, and its
    // deferred_bytes_ is the size of its write.
    struct Outbox {
        std::vector<TcpStream*> streams;
        std::unique_ptr<char[]> bytes;
        std::size_t used = 0;
    };

    // libuv asks for a read's buffer in one callback, and reports in the next. This lasts from one to the
    // other.
    struct Splice {
        TcpStream* sink = nullptr;
        std::size_t bytes = 0;
    };

    void refresh_now();
    void finish_event();
    void notify_streams();
    void flush_batch();
    void send_outbox();

    // Calls the stream's notify_owner() at the end of the current event.
    void notify_later(TcpStream& stream);

    // Discards the write batch and the pending notification of a stream that is closing.
    void forget(TcpStream& stream);
    void run_tasks();
    void run_turn_ends();
    void schedule_postponed_streams();
    void resume_postponed_streams();
    void arm_timer();
    void after_socket_event(bool may_run_tasks);
    bool measurement_is_due();
    void measure_unread_input();
    void evict_if_needed() {
        if (budget_.needs_eviction() && evict_) [[unlikely]]
            evict_();
    }

    Budget budget_;
    std::function<void()> evict_;

    struct StreamLink : Linked {
        explicit StreamLink(TcpStream& of) : stream(of) {}
        TcpStream& stream;
    };

    // Lists the streams whose sockets are polled for input.
    List<StreamLink> readers_;

    // These serve limit_wide_windows(). The window that was needed least recently comes first.
    List<StreamLink> wide_windows_;
    std::size_t wide_window_count_ = 0;
    std::size_t wide_windows_max_ = SIZE_MAX;

    // A stream that calls postpone() waits in the first list until the turn ends, and then in the second.
    List<StreamLink> postponed_;
    List<StreamLink> resumable_;
    FairShare fair_share_;

    // These two serve measurement_is_due().
    Instant measured_at_{};
    Instant measuring_pauses_until_{};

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
    SplicePipe pipe_;
    Splice next_splice_;
    std::vector<TcpStream*> to_notify_;
    List<DeferredDeletable::Link> to_delete_;
    std::unordered_map<Timer*, std::unique_ptr<Timer>> one_shots_;
    std::unique_ptr<char[]> read_buffer_;
    std::unique_ptr<TlsLoopState> tls_state_;  // created on first use

    // An entry becomes null when its hook has run or is destroyed.
    std::vector<TurnEnd*> turn_ends_;

    std::mutex tasks_mutex_;
    std::vector<std::function<void()>> tasks_;
    std::vector<std::function<void()>> running_tasks_;
    std::atomic<bool> stopping_{false};
};

// Returns a short text such as "connection refused". `uv_error` is a libuv error, which is a negated errno.
std::string error_text(int uv_error);

// Returns "what: connection refused".
inline Error os_error(std::string_view what, int uv_error) {
    return Error{error_text(uv_error)}.with_context(what);
}

// Returns true if this process has run out of file descriptors, ports or memory. Such an error says nothing
// about the peer.
bool is_resource_shortage(int uv_error);

// Returns why a connection ended; pass 0 for EOF. Depending on timing, the peer's close appears as EOF,
// EPIPE or ECONNRESET. So all three give "it closed the connection", and the caller's message must name
// the peer first.
std::string end_text(int uv_error);

}  // namespace outrider::uv
