#include "proxy/leadership/leadership.h"

#include <algorithm>
#include <utility>

#include <fmt/format.h>

#include "base/log.h"
#include "base/sha256.h"
#include "config/forwarding.h"
#include "config/syntax.h"
#include "proxy/leadership/agreement.h"

namespace outrider::proxy {

namespace {

constexpr Duration kQuietPoll =
    std::chrono::milliseconds(5);  // while requests of a lead that ends are under way
constexpr Duration kCutTakes =
    std::chrono::seconds(1);  // what is still under way then is not cut by anything
constexpr Duration kCatchUpMost = std::chrono::seconds(1);
constexpr Duration kLastResponses = std::chrono::seconds(1);

// Members know each other by this; who has it cannot compute the secret.
std::string password_of(const config::LeadershipSettings& settings) {
    std::string out;
    for (const unsigned char byte : hmac_sha256(settings.secret, "outrider member " + settings.name))
        out += fmt::format("{:02x}", byte);
    return out;
}

const char* name_of(leadership::State state) {
    switch (state) {
        case leadership::State::kAside:
            return "aside";
        case leadership::State::kFollowing:
            return "following";
        case leadership::State::kLeading:
            return "leading";
        case leadership::State::kReleasing:
            return "releasing";
    }
    return "";
}

}  // namespace

// One lead: of a group, or of one of its partitions.
class Leadership::Group final : public Partitions::Seat, private Timer {
  public:
    Group(Leadership& owner, const config::LeadershipSettings& settings, const std::string& part,
          const std::string& self)
        : owner_(owner),
          name_(part),
          self_(self),
          hold_(settings.hold),
          gate_(std::make_shared<Gate>(part, password_of(settings))) {}

    Result<void> open(std::unique_ptr<Agreement> agreement) {
        agreement_ = std::move(agreement);
        if (auto opened = agreement_->open(); !opened) return opened;
        settle();
        return {};
    }
    void close() {
        closed_ = true;
        owner_.loop_.cancel(*this);
        gate_->close();
        if (agreement_) agreement_->close();
    }

    const std::shared_ptr<Gate>& gate() const { return gate_; }
    void set_well(bool well) {
        candidacy().set_well(well, uv::read_boot_clock());
        if (!well && leads_)
            log_warning("{}: the application is not healthy, so this sidecar hands over the lead", name_);
        settle();
    }
    void drain() {
        candidacy().drain(uv::read_boot_clock());
        settle();
    }
    bool transfer() override {
        const bool led = candidacy().transfer(uv::read_boot_clock());
        settle();
        return led;
    }
    void leader_told(const client::v3::Event& event) override { agreement_->leader_told(event); }
    void set_patience(Duration patience) override { agreement_->set_patience(patience); }
    bool leads() const override { return leads_; }
    bool hands_over() const override { return candidacy().state() == leadership::State::kReleasing; }
    void set_hold(Duration hold) { hold_ = hold; }
    std::string waits_for() const { return agreement_->waits_for(); }
    View view() const {
        const Instant now = uv::read_boot_clock();
        View out;
        out.group = name_;
        out.state = name_of(candidacy().state());
        out.leads = candidacy().lead(now).has_value();
        if (const std::optional<leadership::Leader> leader = candidacy().leader(now)) {
            out.leader = leader->name;
            out.token = leader->token;
            out.since = now - leader->since;
            if (leader->until != Instant::max()) out.remaining = leader->until - now;
        }
        return out;
    }
    const std::map<std::string, std::uint64_t>& changes() const { return changes_; }

    // Carries out what the candidacy wants, and tells the workers what has changed. After each input.
    void settle() {
        if (closed_) return;
        agreement_->carry_out();
        const Instant now = uv::read_boot_clock();
        tell_gate(now);
        tell_leader(now);
        if (const std::string said = agreement_->trouble(); !said.empty() && said != trouble_) {
            trouble_ = said;
            log_error("{}: {}", name_, said);
        }
        Duration wait = std::min(candidacy().wake_at(), strays_at_) - now;
        if (catches_up_ || candidacy().state() == leadership::State::kReleasing)
            wait = std::min(wait, kQuietPoll);
        owner_.loop_.schedule(*this, std::clamp(wait, Duration(0), Duration(std::chrono::seconds(1))));
    }

  private:
    leadership::Candidacy& candidacy() const { return agreement_->candidacy(); }

    void on_timeout(Instant) override {
        const uv::Loop::Event event(owner_.loop_);
        const Instant now = uv::read_boot_clock();
        if (candidacy().state() == leadership::State::kReleasing) {
            if (gate_->under_way() == 0) {
                candidacy().on_quiet(now);
            } else if (now >= stuck_at_) {  // a request without a call, which nothing cuts
                candidacy().on_stuck(now);
            } else if (now >= cut_at_) {
                cut_at_ = Instant::max();
                owner_.hooks_.cut(name_, Cut::kPassed);
            }
        }
        if (now >= strays_at_) {
            strays_at_ = Instant::max();
            owner_.hooks_.cut(name_, Cut::kStray);
        }
        if (now >= candidacy().wake_at()) candidacy().on_time(now, owner_.loop_.wall());
        settle();
    }

    void tell_gate(Instant now) {
        if (const auto lead = candidacy().lead(now); leads_ && lead && gate_->known_token() > lead->token) {
            log_warning(
                "{}: the application knows token {}, and this sidecar leads with {}: it takes the lead anew",
                name_, gate_->known_token(), lead->token);
            candidacy().outdated(gate_->known_token(), now);
        }
        std::optional<leadership::Leader> lead = candidacy().lead(now);
        catches_up_ =
            lead && !had_lead_ && now - lead->since < kCatchUpMost && !owner_.hooks_.caught_up(name_);
        if (catches_up_) lead.reset();  // the gate stays closed
        const bool open = lead && candidacy().state() == leadership::State::kLeading;
        // A lead that is handed over while its application catches up never opens the gate.
        if (!open && !had_lead_) lead.reset();
        if (lead) gate_->open(lead->token, lead->until);
        if (open && !leads_) {
            ++changes_["led"];
            log_info("{}: this sidecar leads, with token {}", name_, lead->token);
        }
        if (!open && leads_) {
            gate_->close();
            owner_.hooks_.cut(name_, Cut::kUnsent);
            cut_at_ = now + hold_ / 2;
            stuck_at_ = cut_at_ + kCutTakes;
            ++changes_[lead ? "released" : "lost"];
            log_info("{}: this sidecar {}", name_,
                     lead ? "hands over the lead" : "has lost the lead: its lease has ended");
        }
        if (!lead && had_lead_) owner_.hooks_.cut(name_, Cut::kPassed);
        had_lead_ = lead.has_value();
        leads_ = open;
        owner_.check_drained();
    }

    void tell_leader(Instant now) {
        const std::optional<leadership::Leader> leader = candidacy().leader(now);
        std::optional<config::HostPort> address;
        if (leader && (leader->name != self_ || leads_ || agreement_->is_namesake(*leader)))
            address = agreement_->address_of(*leader);
        if (address == leader_address_) return;
        if (!leader) log_info("{}: no member leads; requests wait for one", name_);
        leader_address_ = address;
        if (leader && leader->name != self_)
            log_info("{}: {} leads, with token {}", name_, leader->name, leader->token);
        owner_.hooks_.leader_changed(name_, address);
        if (address) owner_.hooks_.cut(name_, Cut::kUnsent);
        // After an orderly change the former leader's last responses are still on their way. Each change starts this wait anew.
        // Without a successor the former leader may still work, so it gets `hold`, too.
        strays_at_ = now + kLastResponses + (address ? Duration(0) : hold_);
    }

    Leadership& owner_;
    const std::string name_;
    const std::string self_;
    Duration hold_;
    const std::shared_ptr<Gate> gate_;
    std::unique_ptr<Agreement> agreement_;  // from open() on
    std::optional<config::HostPort> leader_address_;
    std::string trouble_;  // as the log has it
    std::map<std::string, std::uint64_t> changes_;
    // Requests that wait for a former leader are cut.
    Instant strays_at_ = Instant::max();
    Instant cut_at_{};       // requests under way are cut
    Instant stuck_at_{};     // the lease is left to end
    bool leads_ = false;     // and lets new requests through
    bool had_lead_ = false;  // and lets those through that began before
    bool catches_up_ =
        false;  // has won the lead, and its application does not have the former leader's last write yet
    bool closed_ = false;
};

Leadership::Leadership(uv::Loop& loop, Hooks hooks) : loop_(loop), hooks_(std::move(hooks)), files_(loop) {}
Leadership::~Leadership() = default;

Result<void> Leadership::start(const config::Settings& settings,
                               const std::map<std::string, config::HostPort>& listeners,
                               client::Client* quorum) {
    const auto votes = [](const config::LeadershipSettings& group) {
        return group.backend == config::LeadershipBackend::kMembers;
    };
    if (std::any_of(settings.leadership.begin(), settings.leadership.end(), votes)) {
        if (auto opened = files_.open(settings.node.state); !opened) return opened;
    }
    for (const config::LeadershipSettings& group : settings.leadership) {
        const auto listener = listeners.find(group.name);
        if (listener == listeners.end()) continue;  // it guards no route; validate has warned
        const std::string keys = settings.control ? settings.control->prefix + "leadership/" : "";
        std::vector<Partitions::Seat*> seats;
        const auto trying = std::make_shared<unsigned>(0);
        for (const std::string& part : config::led_parts(group)) {
            auto& made = groups_[group.name].emplace_back(
                std::make_unique<Group>(*this, group, part, settings.node.name));
            seats.push_back(made.get());
            AgreementParts parts{
                loop_, group, part, settings.node, listener->second, [one = made.get()] { one->settle(); }};
            std::unique_ptr<Agreement> agreement;
            if (votes(group)) {
                const Result<std::uint64_t> known = files_.read(group.name);
                if (!known) return Error{known.error()};
                agreement = agree_by_votes(std::move(parts), files_, *known);
            } else {
                agreement = agree_by_keys(std::move(parts), *quorum, keys + part + "/", trying);
            }
            if (auto opened = made->open(std::move(agreement)); !opened)
                return Error{"leadership." + group.name + ": " + opened.error()};
        }
        if (group.partitions == 0) continue;
        partitions_[group.name] = std::make_unique<Partitions>(
            *quorum,
            Partitions::Settings{
                group.name, keys + group.name + "/", settings.node.name, group.lease,
                fmt::format("{} by {}", group.partitions, config::to_string(*group.partition_by))},
            std::move(seats));
    }
    return {};
}

void Leadership::configure(const config::Settings& settings) {
    for (const config::LeadershipSettings& group : settings.leadership) {
        for (const auto& part : groups_[group.name])
            part->set_hold(group.hold);
    }
}

std::vector<std::shared_ptr<Gate>> Leadership::gates(const std::string& group) const {
    std::vector<std::shared_ptr<Gate>> out;
    if (const auto it = groups_.find(group); it != groups_.end()) {
        for (const auto& part : it->second)
            out.push_back(part->gate());
    }
    return out;
}

void Leadership::set_well(const std::string& group, bool well) {
    if (const auto it = partitions_.find(group); it != partitions_.end())
        it->second->set_well(well && !drains_);
    for (const auto& part : groups_[group])
        part->set_well(well);
}

void Leadership::drain(std::function<void()> done) {
    drains_ = true;
    drained_ = std::move(done);
    for (auto& [name, partitions] : partitions_)
        partitions->set_well(false);
    for (Group* const part : parts())
        part->drain();
    check_drained();
}

void Leadership::check_drained() {
    if (!drained_) return;
    const std::vector<Group*> all = parts();
    const bool leads =
        std::any_of(all.begin(), all.end(), [](const Group* part) { return part->view().leads; });
    if (!leads) loop_.post(std::exchange(drained_, nullptr));
}

bool Leadership::transfer(const std::string& part) {
    for (Group* const one : parts()) {
        if (one->gate()->group() == part) return one->transfer();
    }
    return false;
}

std::string Leadership::waits_for() const {
    for (const auto& [name, partitions] : partitions_) {
        if (const std::string& why = partitions->waits_for(); !why.empty()) return name + ": " + why;
    }
    for (const Group* const part : parts()) {
        if (const std::string why = part->waits_for(); !why.empty())
            return part->gate()->group() + ": " + why;
    }
    return {};
}

std::vector<Leadership::View> Leadership::view() const {
    std::vector<View> out;
    for (const Group* const part : parts())
        out.push_back(part->view());
    return out;
}

std::vector<Leadership::Change> Leadership::changes() const {
    std::vector<Change> out;
    for (const Group* const part : parts()) {
        for (const auto& [reason, count] : part->changes())
            out.push_back({part->gate()->group(), reason, count});
    }
    return out;
}

std::vector<Leadership::Group*> Leadership::parts() const {
    std::vector<Group*> out;
    for (const auto& [name, group] : groups_) {
        for (const auto& part : group)
            out.push_back(part.get());
    }
    return out;
}

void Leadership::close() {
    partitions_.clear();
    for (Group* const part : parts())
        part->close();
    files_.close();
}

}  // namespace outrider::proxy
