#include "proxy/server/layout_check.h"

#include <algorithm>
#include <utility>

#include "base/callback_scope.h"
#include "base/contains.h"
#include "base/log.h"
#include "base/member_timer.h"
#include "proxy/server/key_layouts.h"

namespace outrider::proxy {

// Follows one note. Each pass reads the note, searches the store if keys could be lost, and writes the note.
class LayoutCheck::Watch {
  public:
    Watch(LayoutCheck& check, KeyLayout wanted) : layout(std::move(wanted)), check_(check) {}

    void start() {
        if (!busy_) check_.loop_.schedule(timer_, Duration(0));
    }

    bool is_unchecked() const { return !accepted && refusal.empty() && retry_delay_ < kGiveUpAtDelay; }
    bool is_due() const { return is_unchecked() && store() && !store()->start_problem(); }

    const KeyLayout layout;
    bool accepted = false;
    bool settled = false;
    bool is_shared = false;

    // This is true if `--allow keys` has accepted the layout, and no pass has seen the note since.
    bool forced = false;

    std::string refusal;

  private:
    static constexpr Duration kStartInterval = std::chrono::milliseconds(5);
    static constexpr Duration kQuietStartMax = std::chrono::seconds(5);
    static constexpr Duration kRetryMin = std::chrono::milliseconds(50);
    static constexpr Duration kGiveUpAtDelay = std::chrono::seconds(1);
    static constexpr Duration kRetryMax = std::chrono::seconds(10);

    // A store may call back while it is being destroyed, so each step runs in a task of its own.
    template <typename T>
    std::function<void(T)> then(void (Watch::*step)(const T&)) {
        return [&loop = check_.loop_, run = callbacks_.wrap([this, step](const T& got) {
            (this->*step)(got);
        })](T result) { loop.post([run, result] { run(result); }); };
    }

    std::shared_ptr<idempotency::Store> store() const { return check_.stores_.opened(layout.store); }

    void read() {
        if (!store()) return;
        if (const auto problem = store()->start_problem()) {
            // A store that names no problem is about to work, and its clients may notice that first.
            const bool fails = !problem->sentence.empty() || check_.loop_.now() >= began_ + kQuietStartMax;
            if (!settled && fails && store()->has_tried_connecting(check_.workers_)) settle();
            check_.loop_.schedule(timer_, settled ? kRetryMin : kStartInterval);
            return;
        }
        busy_ = true;
        store()->read_note(layout.note, then(&Watch::on_read));
    }

    void on_read(const Result<std::string>& text) {
        if (!text) {
            fail(text.error());
            return;
        }
        text_ = *text;
        const Result<LayoutNote> parsed = LayoutNote::parse(text_, check_.loop_.wall());
        note_ = parsed ? *parsed : LayoutNote();
        may_write_ = parsed || parsed.error().code == Error::Code::kDamaged;
        loss_ = parsed ? note_.loss(layout)
                       : "the routes cannot be checked, because the store's note on the earlier routes " +
                             parsed.error().message;
        if (loss_.empty() || (accepted && !forced && !parsed)) {
            write();
            return;
        }
        check_.stores_.may_hold_keys(layout.store, then(&Watch::on_searched));
    }

    void on_searched(const bool& may_hold_keys) {
        if (!may_hold_keys) {
            note_.forget_lost(layout);
        } else if (forced) {
            log_warning("store {}: {}; starting because of --allow keys", layout.store, loss_);
        } else if (!accepted) {
            refuse();
            return;
        }
        write();
    }

    void refuse() {
        const std::string why =
            loss_ + ". Store " + layout.store +
            " may hold unexpired idempotency keys, whose retries could be executed again. Restore the "
            "earlier "
            "settings, or give up those keys with `--allow keys` in `outrider run`, `reload` or `inject`";
        if (refusal != why) log_error("{}", why);
        refusal = why;
        end_pass(kRetryMax);
    }

    void write() {
        accepted = true;
        forced = false;
        const WallTime now = check_.loop_.wall();
        if (!store() || !may_write_ || !note_.record(layout, now, idempotency::kNoteBytesMax)) {
            on_written(/*swapped=*/true);
            return;
        }
        store()->swap_note(layout.note, {.expected = text_, .text = note_.text(), .life = note_.life(now)},
                           then(&Watch::on_written));
        // A log writes the note before any key, but only after it has loaded its archive, which can take
        // long.
        if (!is_shared || settled) settle();
    }

    void on_written(const Result<bool>& swapped) {
        if (!swapped) {
            fail(swapped.error());
        } else if (!*swapped) {
            retry();
        } else {
            retry_delay_ = kRetryMin;
            end_pass(LayoutNote::kRenewalInterval);
        }
    }

    void fail(const Error& error) {
        // The store reports its own outages, so only a lasting failure is worth a line.
        if (retry_delay_ < kRetryMax && 2 * retry_delay_ >= kRetryMax) {
            log_warning(
                "store {}: cannot {} the note on its routes, so a restart may lose keys unnoticed: {}",
                layout.store, accepted ? "update" : "read", error);
        }
        retry();
    }

    void retry() { end_pass(std::exchange(retry_delay_, std::min(2 * retry_delay_, kRetryMax))); }

    void end_pass(Duration pause) {
        busy_ = false;
        text_ = std::string();
        note_ = {};
        check_.loop_.schedule(timer_, pause);
        settle();
    }

    void settle() {
        const bool ends_refusal = accepted && !std::exchange(refusal, {}).empty();
        if (ends_refusal) log_info("store {}: the routes are accepted", layout.store);
        settled = true;
        check_.publish();
    }

    LayoutCheck& check_;
    const Instant began_ = check_.loop_.now();
    Duration retry_delay_ = kRetryMin;

    // These describe the running pass.
    bool busy_ = false;
    std::string text_;
    LayoutNote note_;
    std::string loss_;
    bool may_write_ = false;

    MemberTimer<&Watch::read> timer_{*this};
    CallbackScope callbacks_;
};

LayoutCheck::LayoutCheck(uv::Loop& loop, const Stores& stores, unsigned workers,
                         std::function<void()> on_change)
    : loop_(loop), stores_(stores), workers_(workers), on_change_(std::move(on_change)) {}

LayoutCheck::~LayoutCheck() = default;

void LayoutCheck::configure(const config::Settings& settings, std::uint64_t generation) {
    if (generation_ == generation) return;
    const bool is_start = !std::exchange(generation_, generation).has_value();

    std::list<Watch> earlier = std::exchange(watches_, {});
    for (KeyLayout& layout : key_layouts(settings)) {
        if (const auto same = std::ranges::find(earlier, layout, &Watch::layout); same != earlier.end()) {
            watches_.splice(watches_.end(), earlier, same);
            continue;
        }
        Watch& watch = watches_.emplace_back(*this, std::move(layout));
        watch.is_shared = config::is_shared(
            std::ranges::find(settings.stores, watch.layout.store, &config::StoreSettings::name)->kind);
        watch.forced = is_start && allowed_;
        watch.accepted = !is_start || allowed_;
        watch.settled = !is_start;
        for (const Watch& old : earlier) {
            if (old.layout.store != watch.layout.store || old.accepted) continue;
            watch.accepted = false;
            watch.settled = old.settled;
            watch.refusal = old.refusal;
        }
        watch.start();
    }
    mark_stores();
    if (!is_start) on_change_();
}

void LayoutCheck::allow() {
    allowed_ = true;
    for (Watch& watch : watches_) {
        if (watch.accepted) continue;
        watch.accepted = true;
        watch.forced = true;
        watch.refusal.clear();
        watch.start();
    }
    if (generation_) publish();
}

bool LayoutCheck::settled() const {
    return !contains(watches_, false, &Watch::settled);
}

bool LayoutCheck::is_due() const {
    return std::ranges::any_of(watches_, [](const Watch& watch) { return watch.is_due(); });
}

std::string LayoutCheck::refusal() const {
    for (const Watch& watch : watches_) {
        if (!watch.refusal.empty()) return watch.refusal;
    }
    return {};
}

bool LayoutCheck::refuses(const std::string& store) const {
    return std::ranges::any_of(
        watches_, [&](const Watch& watch) { return watch.layout.store == store && !watch.refusal.empty(); });
}

void LayoutCheck::mark_stores() {
    for (const std::string& name : stores_.names()) {
        const auto store = stores_.opened(name);
        store->refuses_routes = refuses(name);
        store->awaits_check_of_routes = std::ranges::any_of(
            watches_, [&](const Watch& watch) { return watch.layout.store == name && watch.is_unchecked(); });
    }
}

void LayoutCheck::publish() {
    mark_stores();
    on_change_();
}

}  // namespace outrider::proxy
