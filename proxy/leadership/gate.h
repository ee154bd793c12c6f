// What workers know of a group of [leadership]: whether this process leads, and may let requests through to its application.
//
// The main thread writes, workers read without a lock. A request that is let through holds a LeadPass until it has ended, so that
// the main thread knows when nothing of this lead is under way any more.
//
// Invariants:
//   * a pass keeps the lead, and so the token, with which it began
//   * `until` is compared with CLOCK_BOOTTIME, read anew each time: a process that was stopped wakes to a closed gate
//   * after close(), a request either holds a pass that under_way() counts, or gets none
#pragma once

#include <atomic>
#include <cstdint>
#include <deque>
#include <string>
#include <utility>

#include "base/log_throttle.h"
#include "base/time.h"
#include "base/uv/loop.h"
#include "proxy/leadership/reads.h"

namespace outrider::proxy {

// Says which requests of a group are taken from where they are.
enum class Cut : std::uint8_t {
    kUnsent,  // those of which nothing has left yet: they go to the next leader
    kStray,   // kUnsent, and those that wait for the response of another sidecar that does not lead any more
    kPassed,  // kUnsent, and those that this process let through in a lead that ends
};

// One time that this process leads.
struct Lead {
    Lead(std::uint64_t its_token, Instant its_until) : token(its_token), until(its_until) {}
    const std::uint64_t token;
    std::atomic<Instant> until;
    std::atomic<bool> open{true};  // false: no new request
    std::atomic<std::int64_t> under_way{0};
    // The application has reported its position to a request with this token. Until then it may lack a dead leader's writes.
    std::atomic<bool> reported{false};

    bool over() const { return uv::read_boot_clock() >= until.load(std::memory_order_relaxed); }
};

class Gate {
  public:
    Gate(std::string group, std::string password)
        : group_(std::move(group)), password_(std::move(password)) {}

    // --- any thread
    Lead* lead() const { return lead_.load(std::memory_order_acquire); }
    const std::string& group() const { return group_; }
    // By this field members know each other: Outrider-Member.
    const std::string& password() const { return password_; }
    // The application knows a higher token than the one that it was sent.
    void outdated(std::uint64_t token) {
        std::uint64_t known = known_.load(std::memory_order_relaxed);
        while (known < token && !known_.compare_exchange_weak(known, token)) {
        }
    }

    Reads reads;              // any thread
    LogThrottle refusal_log;  // any thread

    // --- main thread
    void open(std::uint64_t token, Instant until) {
        if (Lead* const now = lead(); now != nullptr && now->token == token) {
            now->until.store(until, std::memory_order_relaxed);
            return;
        }
        leads_.emplace_back(token, until);
        lead_.store(&leads_.back(), std::memory_order_release);
    }
    void close() {
        if (Lead* const now = lead()) now->open.store(false);
    }
    std::int64_t under_way() const { return lead() != nullptr ? lead()->under_way.load() : 0; }
    std::uint64_t known_token() const { return known_.load(std::memory_order_relaxed); }

  private:
    const std::string group_;
    const std::string password_;
    std::atomic<Lead*> lead_{nullptr};
    std::atomic<std::uint64_t> known_{0};
    std::deque<Lead> leads_;  // all since the start: a request may still hold an old one
};

// A request's permission to reach the application. Each copy counts as one more request under way.
class LeadPass {
  public:
    LeadPass() = default;
    // Empty when this process does not lead.
    explicit LeadPass(const Gate& gate) : lead_(gate.lead()) {
        if (lead_ == nullptr) return;
        // First counted, then asked: close() is followed by under_way().
        lead_->under_way.fetch_add(1);
        if (closed()) reset();
    }
    LeadPass(const LeadPass& other) : lead_(other.lead_) {
        if (lead_ != nullptr) lead_->under_way.fetch_add(1);
    }
    LeadPass& operator=(LeadPass other) {
        std::swap(lead_, other.lead_);
        return *this;
    }
    ~LeadPass() { reset(); }

    explicit operator bool() const { return lead_ != nullptr; }
    std::uint64_t token() const { return lead_->token; }
    bool reported() const { return lead_->reported.load(); }
    void on_reported() const { lead_->reported.store(true); }
    // Nothing may leave for the application any more.
    bool over() const { return lead_ != nullptr && lead_->over(); }
    // A request of which nothing has left must not begin any more.
    bool closed() const { return lead_ != nullptr && (!lead_->open.load() || lead_->over()); }
    void reset() {
        if (lead_ != nullptr) lead_->under_way.fetch_sub(1);
        lead_ = nullptr;
    }

  private:
    Lead* lead_ = nullptr;
};

}  // namespace outrider::proxy
