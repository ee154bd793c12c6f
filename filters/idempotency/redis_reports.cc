#include "filters/idempotency/redis_reports.h"

#include <algorithm>

namespace outrider::idempotency {

using namespace std::chrono_literals;

namespace {

constexpr Duration kRetry = 1s;

// Returns the owner's result for a report that did not reach Redis.
Settled intended(const Report& report) {
    if (std::holds_alternative<Released>(report)) return Settled::kReleased;
    if (std::holds_alternative<Aborted>(report)) return Settled::kUnknown;
    const Completed& completed = *std::get_if<Completed>(&report);
    return completed.completion.response != nullptr ? Settled::kRecorded : Settled::kRecordedWithoutResponse;
}

std::size_t bytes_of(const Report& report) {
    const Completed* const completed = std::get_if<Completed>(&report);
    if (completed == nullptr || completed->completion.response == nullptr) return 0;
    return completed->completion.response->headers.size() + completed->completion.response->body.size();
}

}  // namespace

struct RedisReports::Entry {
    Claimant* claimant = nullptr;  // null: notified, or no claimant
    Digest key;
    Owner owner;
    Report report;
    Instant since{};
    Instant until{};     // dropped at this time
    Instant next{};      // next resend from the backlog
    bool again = false;  // was sent before
    // The claim may still reach Redis over a connection that we have lost.
    bool recheck = false;
};

class RedisReports::Call final : public RedisCall {
  public:
    Call(RedisReports& reports, std::unique_ptr<Entry> entry, ScriptBy by)
        : reports_(reports), entry_(std::move(entry)), by_(by) {}

    void on_reply(std::unique_ptr<RedisCall>, const redisReply& reply) override {
        reports_.handle_reply(std::move(entry_), reply, by_);
    }
    void on_timeout() override {
        entry_->again = true;
        reports_.notify(*entry_, intended(entry_->report), false);
    }
    void on_lost(std::unique_ptr<RedisCall>) override {
        entry_->again = true;
        reports_.add_to_backlog(std::move(entry_), kRetry);
    }
    std::unique_ptr<Entry> back() { return std::move(entry_); }

  private:
    RedisReports& reports_;
    std::unique_ptr<Entry> entry_;
    ScriptBy by_;
};

RedisReports::RedisReports(uv::Loop& loop, const config::StoreSettings& settings, const RedisScripts& scripts,
                           RedisLink& link, const StoreMetrics& metrics, Listener& listener)
    : loop_(loop),
      settings_(settings),
      scripts_(scripts),
      link_(link),
      metrics_(metrics),
      listener_(listener) {}

RedisReports::~RedisReports() = default;

void RedisReports::settle(Claimant& claimant, const Digest& key, const Owner& owner, Report report) {
    auto entry = std::make_unique<Entry>();
    entry->claimant = &claimant;
    entry->key = key;
    entry->owner = owner;
    entry->report = std::move(report);
    entry->since = loop_.now();
    entry->until = entry->since + kBacklogAgeMax;
    send(std::move(entry), ScriptBy::kSha);
}

void RedisReports::release_unused(const Digest& key, const Owner& owner, Instant until) {
    auto entry = std::make_unique<Entry>();
    entry->key = key;
    entry->owner = owner;
    entry->report = Released{};
    entry->since = loop_.now();
    entry->until = std::min(until, entry->since + kBacklogAgeMax);
    entry->recheck = owner.generation.value == 0;
    send(std::move(entry), ScriptBy::kSha);
}

void RedisReports::send(std::unique_ptr<Entry> entry, ScriptBy by) {
    scripts_.settle(command_, {entry->key, entry->owner, entry->report, entry->again}, by);
    std::unique_ptr<RedisCall> call = std::make_unique<Call>(*this, std::move(entry), by);
    if (link_.submit(call, command_)) return;
    add_to_backlog(static_cast<Call*>(call.get())->back(), kRetry);
}

void RedisReports::add_to_backlog(std::unique_ptr<Entry> entry, Duration until_next) {
    entry->next = loop_.now() + until_next;
    backlog_bytes_ += bytes_of(entry->report);
    backlog_.push_back(std::move(entry));
    // Entries whose claimant still waits are never dropped: they are few, and time out soon.
    for (auto it = backlog_.begin();
         it != backlog_.end() && (backlog_.size() > kBacklogMax || backlog_bytes_ > kBacklogBytesMax);) {
        if ((*it)->claimant != nullptr) {
            ++it;
            continue;
        }
        backlog_bytes_ -= bytes_of((*it)->report);
        it = backlog_.erase(it);
    }
    arm();
}

void RedisReports::notify(Entry& entry, Settled settled, bool durable) {
    Claimant* const claimant = std::exchange(entry.claimant, nullptr);
    if (claimant == nullptr) return;
    if (metrics_.seconds != nullptr) metrics_.seconds->observe(loop_.now() - entry.since);
    if (!durable && metrics_.errors != nullptr) metrics_.errors->add();
    claimant->on_settled(settled, durable);
}

void RedisReports::handle_reply(std::unique_ptr<Entry> entry, const redisReply& reply, ScriptBy by) {
    const auto read = read_settle(reply);
    if (const auto* failure = std::get_if<RedisFailure>(&read)) {
        if (failure->kind == RedisError::kNoScript && by == ScriptBy::kSha) {
            send(std::move(entry), ScriptBy::kText);
            return;
        }
        // Redis changed nothing, and an immediate retry would not help.
        notify(*entry, intended(entry->report), false);
        add_to_backlog(std::move(entry), kRetry);
        link_.on_error(failure->kind, failure->error);
        return;
    }
    const Settled settled = *std::get_if<Settled>(&read);
    const Digest key = entry->key;
    notify(*entry, settled, true);
    if (settled == Settled::kTooLate && entry->recheck) {
        entry->recheck = false;
        add_to_backlog(std::move(entry), kRetry);
    }
    if (settled != Settled::kTooLate) listener_.on_key_settled(key);
}

void RedisReports::resume() {
    for (const auto& entry : backlog_)
        entry->next = loop_.now();
    on_timeout(loop_.now());
}

void RedisReports::on_timeout(Instant now) {
    std::list<std::unique_ptr<Entry>> due;
    std::vector<Entry*> timed_out;
    for (auto it = backlog_.begin(); it != backlog_.end();) {
        const auto each = it++;
        Entry& entry = **each;
        if (link_.ready() && entry.next <= now) {
            due.splice(due.end(), backlog_, each);
        } else if (entry.claimant != nullptr && entry.since + settings_.operation_timeout <= now) {
            timed_out.push_back(&entry);
        } else if (entry.claimant == nullptr && entry.until <= now) {
            due.splice(due.end(), backlog_, each);
        } else if (entry.next <= now) {
            entry.next = now + kRetry;
        }
    }
    for (auto& entry : due) {
        backlog_bytes_ -= bytes_of(entry->report);
        if (entry->until > now) {
            send(std::move(entry), ScriptBy::kSha);
        } else {  // a stall delayed its notification
            notify(*entry, intended(entry->report), false);
        }
    }
    for (Entry* const entry : timed_out)
        notify(*entry, intended(entry->report), false);
    arm();
}

void RedisReports::arm() {
    if (backlog_.empty()) return;
    Instant next = Instant::max();
    for (const auto& entry : backlog_) {
        next = std::min(next, entry->next);
        if (entry->claimant != nullptr) next = std::min(next, entry->since + settings_.operation_timeout);
    }
    if (!scheduled() || deadline() > next) loop_.schedule(*this, std::max(Duration(0), next - loop_.now()));
}

}  // namespace outrider::idempotency
