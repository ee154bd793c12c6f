// Elects a leader through the control plane. leadership::KeyElection makes the decisions, and this file sends
// its requests to the control plane in [control]. An election uses two keys, under PREFIXleadership/GROUP/ or
// under PREFIXleadership/GROUP/PARTITION/:
//   leader   {"proof":"…","node":"ledger-0","address":"10.0.0.7:8080","announcement":"3fa9c1",
//            "token":"1766019600123"}, with a lease
//   token    the highest token so far, without a lease
#include <algorithm>
#include <charconv>
#include <utility>

#include <nlohmann/json.hpp>

#include "base/http/grpc.h"
#include "base/json/accessors.h"
#include "base/json/document.h"
#include "base/log.h"
#include "base/uv/acceptor.h"
#include "config/text/syntax.h"
#include "control/leadership/key_election.h"
#include "control/leadership/wire.h"
#include "proxy/leadership/election_backend.h"
#include "proxy/leadership/listener_address.h"
#include "proxy/leadership/member_credentials.h"
#include "proxy/leadership/roster.h"

namespace outrider::proxy {
namespace {

using namespace std::chrono_literals;
using Json = nlohmann::ordered_json;
using Kind = leadership::Request::Kind;
namespace v3 = client::v3;

// Outrider's control plane grants a lease for at least this long, even if less is requested. So does etcd
// with its default timeouts.
constexpr Duration kControlLeaseMin = 2s;

// The initial delay before a member campaigns for a partition. It is practically infinite, because a member
// must not campaign until it knows which member should lead that partition (partitions.h).
// set_takeover_delay() then replaces this delay.
constexpr Duration kNever = 24h * 365;

// A partition polls its keys only once in this many lease periods, because a group has many partitions, and
// the watch rarely fails.
constexpr int kPartitionPollLeases = 12;

// Limits the number of campaign requests in flight. If all members campaigned for all free partitions at
// once, lease renewals would time out behind those requests and free even more partitions. The group would
// never recover.
constexpr unsigned kCampaignsMax = 8;

leadership::KeyElection::Settings key_election_settings(const ElectionContext& context) {
    leadership::KeyElection::Settings out;
    out.self = context.node.name;
    out.host = published_host(context.listener.host, context.node.address);
    out.port = context.listener.port;
    out.lease = context.group.lease;
    out.poll = context.group.lease;
    if (context.group.partitions != 0) {
        out.takeover_delay = kNever;
        out.poll *= kPartitionPollLeases;
    }
    return out;
}

// Returns 0 unless `text` is a usable token.
std::uint64_t token_of(std::string_view text) {
    std::uint64_t token = 0;
    const auto [end, error] = std::from_chars(text.data(), text.data() + text.size(), token);
    const bool whole = error == std::errc() && end == text.data() + text.size();
    // A token near the maximum is treated as invalid, because it would leave no room for higher tokens.
    return whole && token < leadership::kTokenMax / 4 * 3 ? token : 0;
}

std::string leader_text(const leadership::Leader& leader, const std::string& announcement) {
    Json out{{"node", leader.name}};
    // The leader of a group without a route has no address.
    if (leader.port != 0) {
        out["address"] = config::to_string(config::HostPort{leader.host, leader.port});
        out["announcement"] = announcement;
    }
    out["token"] = std::to_string(leader.token);
    return out.dump();
}

leadership::Leader leader_from(const std::string& text) {
    const nlohmann::json value = json::parse_document(text);
    const auto field = [&](const char* name) { return json::text_of(json::at(value, name)); };
    const Result<config::HostPort> parsed = config::parse_host_port(field("address"));
    const config::HostPort address = parsed ? *parsed : config::HostPort{};
    return {.name = field("node"),
            .host = address.host,
            .port = address.port,
            .token = token_of(field("token")),
            .announcement = field("announcement")};
}

class ControlBackend final : public ElectionBackend {
  public:
    ControlBackend(ElectionContext context, client::Client& control, std::string keys,
                   std::shared_ptr<unsigned> campaigns)
        : loop_(context.loop),
          group_(context.partition),
          name_(context.node.name),
          address_{published_host(context.listener.host, context.node.address), context.listener.port},
          announcement_(MemberCredentials(context.group).announcement()),
          lease_(context.group.lease),
          secrets_(context.group.secrets),
          watches_(context.group.partitions == 0),
          keys_(std::move(keys)),
          control_(control),
          campaigns_(std::move(campaigns)),
          election_(key_election_settings(context), uv::random_seed(), uv::read_boot_clock()),
          changed_(std::move(context.changed)) {}

    Result<void> open() override {
        if (!watches_) return {};
        roster_.emplace(control_, Roster::Settings{group_, keys_, name_, lease_, secrets_},
                        [this](const client::WatchUpdate& update) {
                            for (const v3::Event& event : update.events) {
                                if (event.kv().key() == keys_ + "leader") on_leader_event(event);
                            }
                            changed_();
                        });
        return {};
    }

    void close() override {
        closed_ = true;
        roster_.reset();
    }

    leadership::Candidacy& candidacy() override { return election_; }

    void carry_out() override {
        if (!refusal_.empty() && election_.leader(uv::read_boot_clock())) refusal_.clear();
        for (const leadership::Request& request : election_.take_requests())
            send(request);
    }

    void set_secrets(const config::LeadershipSettings& group) override {
        secrets_ = group.secrets;
        announcement_ = MemberCredentials(group).announcement();
        if (roster_) roster_->set_secrets(secrets_);
        if (taken_) rewrite_record();
    }

    std::optional<config::HostPort> address_of(const leadership::Leader& leader) const override {
        if (leader.port == 0) return std::nullopt;
        return config::HostPort{leader.host, leader.port};
    }

    bool has_same_name(const leadership::Leader& leader) const override {
        return leader.name == name_ && leader.port != 0 && address_of(leader) != address_;
    }

    std::string problem() const override {
        const Instant now = uv::read_boot_clock();
        const std::optional<leadership::Leader> leader = election_.leader(now);
        if (!leader && !refusal_.empty())
            return fmt::format("the control plane refuses to write {}leader, so this sidecar cannot lead: {}",
                               keys_, refusal_);
        if (leader && leader->name.empty())
            return "the control plane's key " + keys_ +
                   "leader is not authenticated with the group's secret, and blocks elections";

        // A pod that restarts at a new address finds its own former lease. That lease expires by itself, so
        // wait before reporting a name conflict.
        if (!leader || !has_same_name(*leader) ||
            now - leader->since < 2 * std::max(lease_, kControlLeaseMin))
            return {};
        return fmt::format(
            "the process at {}:{} is the leader under the name {}, which this sidecar at {} also uses: give "
            "each its own node.name",
            leader->host, leader->port, name_, config::to_string(address_));
    }

    std::string unproven_key() const override {
        const std::optional<leadership::Leader> leader = election_.leader(uv::read_boot_clock());
        if (leader && leader->name.empty()) return keys_ + "leader";
        return roster_ ? roster_->unproven_key() : "";
    }

    std::string waits_for() const override {
        if (election_.informed()) return {};
        return "waiting for the control plane (control.endpoints)" +
               (failure_.empty() ? "" : ": " + failure_);
    }

    bool has_statuses() const override { return roster_.has_value(); }

    void set_status(const leadership::MemberStatus& status) override {
        if (roster_) roster_->set_status(status);
    }

    const leadership::MemberStatuses& statuses() const override {
        return roster_ ? roster_->statuses() : ElectionBackend::statuses();
    }

    bool status_delivered() const override { return !roster_ || roster_->delivered(); }

    void on_leader_event(const v3::Event& event) override {
        leadership::Keys keys;
        if (event.type() == v3::Event::PUT) read_leader(event.kv(), keys);
        election_.on_watch_event(keys.leader, keys.lease, uv::read_boot_clock());
        changed_();
    }

    void set_takeover_delay(Duration delay) override {
        preferred_ = delay == Duration(0);
        election_.set_takeover_delay(delay, uv::read_boot_clock());
        changed_();
    }

  private:
    void send(const leadership::Request& request) {
        switch (request.kind) {
            case Kind::kRead:
                // A read without a lease begins a campaign. If too many campaign requests are in flight,
                // report the read as failed, so that the election retries after its backoff.
                if (request.lease == 0 && *campaigns_ >= (preferred_ ? kCampaignsMax : 1)) {
                    election_.on_failed(request.round, uv::read_boot_clock());
                    return;
                }
                read(request);
                return;
            case Kind::kGrant: {
                v3::LeaseGrantRequest grant;
                grant.set_id(request.lease);
                grant.set_ttl(std::chrono::ceil<std::chrono::seconds>(lease_).count());
                call(request, grant, [](const auto&) { return true; });
                return;
            }
            case Kind::kRenew: {
                v3::LeaseKeepAliveRequest renewal;
                renewal.set_id(request.lease);
                call(request, renewal, [](const auto& response) { return response.ttl() > 0; });
                return;
            }
            case Kind::kTake:
                write_keys(request);
                return;
            case Kind::kRevoke: {
                v3::LeaseRevokeRequest revoke;
                revoke.set_id(request.lease);
                control_.call(revoke, options(request), [](const auto&) {});
            }
        }
    }

    client::CallOptions options(const leadership::Request& request) const {
        client::CallOptions out;
        out.timeout = request.timeout;
        out.lane = client::Lane::kLeases;
        return out;
    }

    // Adds a call to `campaigns_`, the number of campaign requests in flight, unless this member is the
    // leader. Returns the amount to subtract when the call ends.
    unsigned count_campaign() {
        const unsigned count = election_.own_term(uv::read_boot_clock()) ? 0 : 1;
        *campaigns_ += count;
        return count;
    }

    // Sends a lease grant, a lease renewal, or the transaction that writes the election's keys. `took_effect`
    // takes the response, and returns whether the call succeeded.
    template <typename Call, typename TookEffect>
    void call(const leadership::Request& request, const Call& body, TookEffect took_effect) {
        control_.call(body, options(request),
                      [this, round = request.round, kind = request.kind, took_effect,
                       counted = count_campaign()](const auto& reply) {
                          *campaigns_ -= counted;
                          if (closed_) return;
                          const Instant now = uv::read_boot_clock();
                          if (reply.outcome == client::Outcome::kRefused) {
                              // An expired lease is not reported, because it needs no action from an
                              // operator.
                              if (reply.code != static_cast<int>(grpc::Code::kNotFound))
                                  refusal_ = reply.reason;
                              election_.on_refused(round, now);
                          } else if (!reply.ok()) {
                              fail(round, reply.reason, reply.secret_refused);
                          } else if (kind == Kind::kTake) {
                              election_.on_taken(round, took_effect(reply.body), now);
                          } else {
                              election_.on_leased(round, took_effect(reply.body), now);
                          }
                          changed_();
                      });
    }

    void fail(std::uint64_t round, const std::string& reason, bool secret_refused) {
        // A rejected secret takes precedence over other failures, because waiting does not fix it.
        if (!secret_refused_) {
            if (failure_.empty() || secret_refused)
                log_warning("{}: the control plane {}: {}", group_,
                            secret_refused ? "rejected this sidecar" : "is not responding", reason);
            failure_ = reason;
            secret_refused_ = secret_refused;
        }
        election_.on_failed(round, uv::read_boot_clock());
    }

    void read(const leadership::Request& request) {
        v3::RangeRequest range;
        range.set_key(keys_ + "leader");  // skips the statuses
        range.set_range_end(client::prefix_end(keys_));
        control_.call(range, options(request),
                      [this, round = request.round,
                       counted = count_campaign()](const client::Reply<v3::RangeResponse>& reply) {
                          *campaigns_ -= counted;
                          if (closed_) return;
                          if (!reply.ok()) {
                              fail(round, reply.reason, reply.secret_refused);
                          } else {
                              if (!failure_.empty())
                                  log_info("{}: the control plane is responding again", group_);
                              failure_.clear();
                              secret_refused_ = false;
                              election_.on_keys(round, keys_from(reply.body), uv::read_boot_clock(),
                                                loop_.wall());
                          }
                          changed_();
                      });
    }

    // Reads the `leader` key into `out`. The record's "proof" shows that its writer knows the group's secret.
    // A record without a valid proof counts as a leader with no name, address or lease. Such a leader blocks
    // the election, but gets no requests.
    void read_leader(const v3::KeyValue& record, leadership::Keys& out) {
        out.leader.emplace();
        if (!leadership::is_proven(secrets_, record.key(), record.lease(), record.value())) return;

        const leadership::Leader leader = leader_from(record.value());
        // Treat a replayed record like one without a proof. Any client can recreate an expired lease and
        // write an old record again, and that record's proof is still valid. A replay is recognized by a
        // newer key or revision without a higher token, because a real member always writes a higher token.
        // A leader that rewrites its own record keeps the key.
        const bool same_term = leader.token == proven_token_;
        const std::int64_t written = same_term ? record.create_revision() : record.mod_revision();
        if (leader.token <= proven_token_ && written > proven_revision_) return;
        if (leader.token > proven_token_) {
            proven_token_ = leader.token;
            proven_revision_ = record.mod_revision();
        }
        if (taken_ && record.lease() == taken_->lease && record.value() != own_record().value())
            rewrite_record();

        out.leader = leader;
        out.lease = record.lease();
    }

    leadership::Keys keys_from(const v3::RangeResponse& response) {
        leadership::Keys out;
        for (const v3::KeyValue& entry : response.kvs()) {
            if (entry.key() == keys_ + "leader") {
                read_leader(entry, out);
            } else if (entry.key() == keys_ + "token") {
                out.token = token_of(entry.value());
                out.token_revision = entry.mod_revision();
            }
        }
        return out;
    }

    // Returns the write of the `leader` key for the latest attempt to take the leadership.
    v3::PutRequest own_record() const {
        v3::PutRequest put;
        put.set_key(keys_ + "leader");
        put.set_value(leadership::with_proof(secrets_, put.key(), taken_->lease,
                                             leader_text(taken_->leader, announcement_)));
        put.set_lease(taken_->lease);
        return put;
    }

    // Gives this process's record a proof and an announcement for the current secrets, so that the others
    // still accept it after they have dropped an old secret. After a failure, the next read tries again.
    void rewrite_record() {
        if (rewriting_) return;
        rewriting_ = true;
        v3::TxnRequest txn;
        v3::Compare& own = *txn.add_compare();
        own.set_key(keys_ + "leader");
        own.set_target(v3::Compare::LEASE);
        own.set_lease(taken_->lease);
        *txn.add_success()->mutable_request_put() = own_record();
        control_.call(txn, {.timeout = lease_, .repeatable = true},
                      [this](const auto&) { rewriting_ = false; });
    }

    void write_keys(const leadership::Request& request) {
        taken_ = request;
        v3::TxnRequest txn;
        v3::Compare& absent = *txn.add_compare();
        absent.set_key(keys_ + "leader");
        absent.set_target(v3::Compare::CREATE);
        absent.set_create_revision(0);
        v3::Compare& unchanged = *txn.add_compare();
        unchanged.set_key(keys_ + "token");
        unchanged.set_target(v3::Compare::MOD);
        unchanged.set_mod_revision(request.token_revision);

        *txn.add_success()->mutable_request_put() = own_record();
        v3::PutRequest& token = *txn.add_success()->mutable_request_put();
        token.set_key(keys_ + "token");
        token.set_value(std::to_string(request.leader.token));

        call(request, txn, [](const v3::TxnResponse& response) { return response.succeeded(); });
    }

    uv::Loop& loop_;
    const std::string group_;
    const std::string name_;
    const config::HostPort address_;
    std::string announcement_;
    const Duration lease_;
    std::vector<std::string> secrets_;
    // If false, the Partitions class watches the keys and calls on_leader_event().
    const bool watches_;
    const std::string keys_;  // prefix of `leader` and `token`
    client::Client& control_;
    const std::shared_ptr<unsigned> campaigns_;
    leadership::KeyElection election_;
    const std::function<void()> changed_;
    std::optional<Roster> roster_;
    std::optional<leadership::Request> taken_;  // the latest kTake
    bool rewriting_ = false;
    leadership::Token proven_token_ = 0;  // the highest so far
    std::int64_t proven_revision_ = 0;    // revision that wrote that token
    std::string failure_;                 // why the latest call failed
    bool secret_refused_ = false;         // the cause of failure_
    // Says why the control plane refused the latest write. It is cleared as soon as there is a leader.
    std::string refusal_;
    bool preferred_ = true;  // placement prefers this member
    bool closed_ = false;
};

}  // namespace

std::unique_ptr<ElectionBackend> make_control_backend(ElectionContext context, client::Client& control,
                                                      std::string keys, std::shared_ptr<unsigned> campaigns) {
    return std::make_unique<ControlBackend>(std::move(context), control, std::move(keys),
                                            std::move(campaigns));
}

}  // namespace outrider::proxy
