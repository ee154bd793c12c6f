// Leader election among the members, without a control plane: runs leadership::Election over encrypted
// datagrams. An outgoing message waits until the token that it depends on is durable in [node] state.
#include <algorithm>
#include <utility>

#include "base/contains.h"
#include "base/log.h"
#include "base/uv/acceptor.h"
#include "control/leadership/election.h"
#include "control/leadership/handover/status_exchange.h"
#include "control/leadership/membership.h"
#include "control/leadership/wire.h"
#include "control/mesh/mesh.h"
#include "proxy/leadership/election_backend.h"
#include "proxy/leadership/listener_address.h"
#include "proxy/leadership/member_credentials.h"

namespace outrider::proxy {
namespace {

leadership::MemberList member_list(const std::vector<config::LeadershipSettings::Member>& members) {
    std::string text;
    for (const auto& member : members)
        text += (text.empty() ? "" : " ") + member.name + "=" + config::to_string(member.address);
    return leadership::MemberList::parse(text).value_or(leadership::MemberList{});
}

leadership::Settings election_settings(const ElectionContext& context) {
    leadership::Settings out;
    out.group = context.group.name;
    out.self = context.node.name;
    const leadership::MemberList members = member_list(context.group.members);
    out.members = members.names;
    out.members_text = members.text;
    out.previous = member_list(context.group.previous_members);
    out.lease = context.group.lease;
    out.host = advertised_host(context.listener.host, context.node.address);
    out.port = context.listener.port;
    out.announcement = MemberCredentials(context.group).announcement();
    return out;
}

mesh::Mesh::Settings mesh_settings(const ElectionContext& context) {
    mesh::Mesh::Settings out;
    out.name = context.node.name;
    out.secrets = context.group.secrets;
    for (const auto* list : {&context.group.members, &context.group.previous_members}) {
        for (const auto& member : *list)
            out.members[member.name] = {member.address.host, member.address.port};
    }
    return out;
}

constexpr Duration kRewriteInterval = std::chrono::minutes(1);

// The timer fires when statuses or membership reports are due.
class VoteBackend final : public ElectionBackend, private Timer {
  public:
    VoteBackend(ElectionContext context, TokenFiles& files, std::uint64_t known)
        : loop_(context.loop),
          group_(context.group.name),
          self_(context.node.name),
          own_host_(context.listener.host),
          write_time_max_(context.group.lease * 6 / 10),
          files_(files),
          durable_token_(known),
          has_positions_(files.has_positions(group_)),
          election_(election_settings(context), uv::random_seed(), known, uv::random_seed(),
                    uv::read_boot_clock()),
          membership_(election_, uv::random_seed(), uv::read_boot_clock()),
          exchange_(group_, {}, context.group.lease, uv::random_seed()),
          mesh_(context.loop, mesh_settings(context), std::bind_front(&VoteBackend::on_payload, this)),
          changed_(std::move(context.changed)),
          stand_aside_(std::move(context.stand_aside)) {
        mesh_.on_notice([this](std::string_view notice) { on_notice(notice); });
    }

    Result<void> open() override {
        if (auto opened = mesh_.open(); !opened) return opened;
        advance_membership();
        return {};
    }

    void close() override {
        closed_ = true;
        loop_.cancel(*this);
        mesh_.close();
    }

    leadership::Candidacy& candidacy() override { return election_; }

    void carry_out() override {
        if (!announced_) announce();
        send_statuses();
        for (leadership::Effects::Outgoing& out : election_.take_effects().send)
            send(std::move(out));
    }

    std::optional<config::HostPort> address_of(const leadership::Leader& leader) const override {
        if (leader.port == 0) return std::nullopt;
        if (leader.name == self_) return config::HostPort{own_host_, leader.port};
        const std::string host =
            forwarding_host(leader.host, mesh_.host_of(leader.name), mesh_.addresses_of(leader.name));
        if (host.empty()) return std::nullopt;
        return config::HostPort{host, leader.port};
    }

    std::string waits_for() const override {
        if (alone() && mesh_.saw_secret_mismatch())
            return "cannot decrypt messages from the other members: they may use a different secret";
        if (election_.votes(uv::read_boot_clock())) return {};
        return !election_.disagreement().empty()
                   ? election_.disagreement()
                   : "listening to the other members for one lease duration before voting";
    }

    bool alone() const override { return alone_; }
    std::string problem() const override { return election_.disagreement(); }
    std::string token_doubt() const override { return std::string(election_.token_doubt()); }
    std::string vote_error() const override { return vote_error_; }

    bool has_statuses() const override { return true; }

    void set_status(const leadership::MemberStatus& status) override {
        if (status.knows_positions && !has_positions_) {
            has_positions_ = true;
            write_has_positions();
        }
        exchange_.set_status(status, uv::read_boot_clock());
        send_statuses();
    }

    bool stored_positions() const override { return has_positions_; }

    const leadership::MemberStatuses& statuses() const override { return exchange_.statuses(); }
    bool status_delivered() const override { return exchange_.delivered(); }

    void set_secrets(const config::LeadershipSettings& group) override {
        election_.set_announcement(MemberCredentials(group).announcement());
        mesh_.set_secrets(group.secrets);
    }

    std::string members_objection(const config::LeadershipSettings& group) const override {
        return membership_.objection(member_list(group.members), member_list(group.previous_members),
                                     uv::read_boot_clock());
    }

    void set_members(const config::LeadershipSettings& group) override {
        membership_.reload(member_list(group.members), member_list(group.previous_members),
                           uv::read_boot_clock());
        advance_membership();
    }

    bool needs_previous_members() const override {
        return election_.electorate().stance().changes() && !election_.electorate().settled;
    }

    std::optional<MembersChange> members_change() const override {
        if (!election_.electorate().stance().changes()) return std::nullopt;
        if (const std::string why = membership_.waits_for(uv::read_boot_clock()); !why.empty())
            return MembersChange{.settled = false, .detail = "the change of members is waiting for " + why};

        const bool stays = election_.electorate().members.has(self_);
        return MembersChange{.settled = true,
                             .detail = std::string("the change of members has settled; ") +
                                       (stays ? "remove previous_members" : "stop this sidecar")};
    }

  private:
    void announce() {
        const std::optional<leadership::Message> notice = election_.notice(uv::read_boot_clock());
        announced_ = notice.has_value();
        mesh_.announce(notice ? leadership::encode(*notice) : std::string());
    }

    // Carries out the decisions of membership_. The caller must call changed_() afterwards.
    void advance_membership() {
        if (closed_) return;
        const auto reports = membership_.step(durable_token_, uv::read_boot_clock());
        if (election_.electorate() != connected_) connect_electorate();
        for (const auto& [to, report] : reports)
            send_payload(to, leadership::encode(report));

        if (stands_aside_ == membership_.stands_aside()) return;
        stands_aside_ = !stands_aside_;
        stand_aside_(stands_aside_);
    }

    // Makes the transport and the exchange of statuses follow the election's lists of members.
    void connect_electorate() {
        connected_ = election_.electorate();
        std::map<std::string, mesh::Mesh::Address> addresses;
        others_.clear();
        for (const std::string& name : connected_.names()) {
            const leadership::MemberList& list =
                connected_.members.has(name) ? connected_.members : connected_.second();
            const Result<config::HostPort> address = config::parse_host_port(list.address_of(name));
            if (name == self_ || !address) continue;
            addresses[name] = {address->host, address->port};
            others_.push_back(name);
        }
        mesh_.set_others(addresses);
        exchange_.set_others(others_);
        announce();
    }

    // Drops a payload for a former member, such as an Accept that was waiting for the disk.
    void send_payload(const std::string& to, std::string_view payload) {
        if (contains(others_, to)) mesh_.send(to, payload);
    }

    void send_statuses() {
        const Instant now = uv::read_boot_clock();
        for (const auto& [to, message] : exchange_.take_due(now)) {
            // A status includes data that other members sent, so an oversized one is dropped instead of
            // terminating the process.
            if (const std::string bytes = leadership::encode(message); bytes.size() <= mesh::kPayloadMax)
                mesh_.send(to, bytes);
        }
        loop_.schedule(*this,
                       std::max(std::min(exchange_.wake_at(), membership_.wake_at()) - now, Duration(0)));
    }

    void on_timeout(Instant) override {
        advance_membership();
        send_statuses();
        if (uv::read_boot_clock() >= rewrite_positions_at_) write_has_positions();
        changed_();
    }

    void write_has_positions() {
        if (closed_) return;
        rewrite_positions_at_ = Instant::max();
        files_.write_has_positions(group_, [this](const Result<void>& written) {
            if (written) return;
            log_warning("{}: cannot record that the group has positions: {}", group_, error_message(written));
            rewrite_positions_at_ = uv::read_boot_clock() + kRewriteInterval;
        });
    }

    void on_payload(std::string_view from, std::string_view payload) {
        if (const auto status = leadership::decode_status_message(payload)) {
            alone_ = false;
            exchange_.on_message(from, *status, uv::read_boot_clock());
            changed_();
            return;
        }

        if (const auto report = leadership::decode_members_report(payload)) {
            membership_.on_report(std::string(from), *report, uv::read_boot_clock());
            advance_membership();
            changed_();
            return;
        }

        const std::optional<leadership::Message> message = leadership::decode(payload);
        if (!message || message->from != from || closed_) return;

        alone_ = false;
        deliver(*message);
    }

    void on_notice(std::string_view bytes) {
        const std::optional<leadership::Message> notice = leadership::decode(bytes);
        if (!notice || notice->kind != leadership::Message::Kind::kRefuse) return;
        if (leadership::stance_of(*notice) == election_.electorate().stance()) return;
        membership_.on_notice(*notice, uv::read_boot_clock());
        advance_membership();
        deliver(*notice);
    }

    void deliver(const leadership::Message& message) {
        if (closed_) return;
        // The loop's cached wall time may be older than the message.
        election_.on_message(message, uv::read_boot_clock(), uv::read_wall_clock());
        log_token_doubt();
        changed_();
    }

    void log_token_doubt() {
        const std::string_view doubt = election_.token_doubt();
        if (!doubt.empty() && !doubt_logged_) {
            log_warning("{}: the new fencing token may be too low: {}. {}", group_, doubt, kTokenDoubtAdvice);
        }
        doubt_logged_ = !doubt.empty();
    }

    void send(leadership::Effects::Outgoing out) {
        if (out.durable && *out.durable > durable_token_) {
            write_token(std::move(out));
            return;
        }
        if (out.to == self_) {  // avoids re-entering the election
            loop_.post([this, message = std::move(out.message)] { deliver(message); });
        } else {
            send_payload(out.to, leadership::encode(out.message));
        }
    }

    // Makes the token of an Accept message durable, and then sends the message. Only one write runs at a
    // time, and a newer Accept replaces one that is still waiting. Otherwise, resent proposals would pile up
    // writes on a slow disk.
    void write_token(leadership::Effects::Outgoing accept) {
        const std::uint64_t token = *accept.durable;
        const bool write_in_flight = waiting_accept_.has_value();
        waiting_accept_ = std::move(accept);
        if (write_in_flight) return;

        const Instant began = uv::read_boot_clock();
        files_.write(group_, token, [this, token, began](const Result<void>& written) {
            leadership::Effects::Outgoing latest = *std::exchange(waiting_accept_, std::nullopt);
            // Every renewal of the lease retries a failed write, so only a new error is logged.
            const std::string error = error_message(written);
            if (!written && error != vote_error_) log_error("{}: cannot vote: {}", group_, error);
            vote_error_ = error;
            if (!written || closed_) return;

            if (const Duration took = uv::read_boot_clock() - began; took > write_time_max_) {
                log_warning(
                    "{}: writing a vote to node.state took {} ms, which may prevent an election: raise "
                    "`lease`, or use a faster disk",
                    group_, millis_of(took));
            }
            durable_token_ = token;
            send(std::move(latest));
        });
    }

    uv::Loop& loop_;
    const std::string group_;
    const std::string self_;
    const std::string own_host_;  // the guarded listener's host
    // A token write that takes longer than this may prevent an election. election.h explains the bound.
    const Duration write_time_max_;

    TokenFiles& files_;
    std::uint64_t durable_token_;                                  // highest durable token
    bool has_positions_;                                           // see stored_positions()
    Instant rewrite_positions_at_ = Instant::max();                // after a failed write
    std::optional<leadership::Effects::Outgoing> waiting_accept_;  // set during a write
    std::string vote_error_;                                       // the latest write's error
    leadership::Election election_;
    leadership::Membership membership_;

    // mesh_ and exchange_ were last set up for this electorate, and know these other members.
    leadership::Electorate connected_;
    std::vector<std::string> others_;

    leadership::StatusExchange exchange_;
    mesh::Mesh mesh_;
    const std::function<void()> changed_;
    const std::function<void(bool)> stand_aside_;

    bool alone_ = true;
    bool announced_ = false;
    bool stands_aside_ = false;
    bool doubt_logged_ = false;
    bool closed_ = false;
};

}  // namespace

std::unique_ptr<ElectionBackend> make_vote_backend(ElectionContext context, TokenFiles& files,
                                                   std::uint64_t known_token) {
    return std::make_unique<VoteBackend>(std::move(context), files, known_token);
}

}  // namespace outrider::proxy
