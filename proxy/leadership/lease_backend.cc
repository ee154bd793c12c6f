// Leader election through Kubernetes: runs leadership::LeaseElection on the Lease that has the group's name,
// in the pod's namespace. control/leadership/lease_record.h describes the Lease.
//
// After a response with Retry-After, a member holds its next request back for that long, but for at most one
// lease. To the election, that is only a slow read. The holder does not wait, because it would lose its
// lease.
#include <algorithm>
#include <utility>

#include <fmt/format.h>

#include "base/address.h"
#include "base/bytes.h"
#include "base/contains.h"
#include "base/hex.h"
#include "base/log.h"
#include "base/member_timer.h"
#include "base/secret.h"
#include "base/uv/acceptor.h"
#include "config/text/source.h"
#include "config/text/syntax.h"
#include "control/leadership/lease_election.h"
#include "control/mesh/sealing.h"
#include "proxy/kubernetes/api.h"
#include "proxy/leadership/election_backend.h"
#include "proxy/leadership/listener_address.h"
#include "proxy/leadership/member_credentials.h"

namespace outrider::proxy {
namespace {

using leadership::LeaseRecord;

// When a watch ends, the backend waits this long, reads the Lease, and starts a new watch. If watches keep
// failing, this is therefore the polling interval.
constexpr Duration kLeaseWatchBackoff = std::chrono::milliseconds(500);

// A failed watch is reported as a problem for this long. If the next watch has not failed by then, it counts
// as working, even if it has delivered no event.
constexpr Duration kLeaseWatchProvenAfter = std::chrono::seconds(3);

leadership::LeaseElection::Settings lease_election_settings(const ElectionContext& context) {
    leadership::LeaseElection::Settings out;
    out.self = context.node.name;
    out.host = published_host(context.listener.host, context.node.address);
    out.port = context.listener.port;
    out.announcement = MemberCredentials(context.group).announcement();
    out.lease = context.group.lease;
    if (!context.group.secrets.empty()) return out;

    // The group has no configured secret, so the members share one through the Lease. Generate a random
    // secret that this member can write there.
    out.new_secret = to_hex(mesh::new_id() + mesh::new_id());
    return out;
}

// The timer ends the backoff after a watch has ended.
class LeaseBackend final : public ElectionBackend, private Timer {
  public:
    explicit LeaseBackend(ElectionContext context)
        : loop_(context.loop),
          group_(context.group.name),
          lease_(context.group.lease),
          name_(context.node.name),
          address_{published_host(context.listener.host, context.node.address), context.listener.port},
          secrets_(bare_secrets(context.group.secrets)),
          election_(lease_election_settings(context), uv::random_seed(), uv::read_boot_clock()),
          changed_(std::move(context.changed)) {}
    ~LeaseBackend() override { loop_.cancel(*this); }

    Result<void> open() override {
        Result<std::shared_ptr<kubernetes::Api>> api = kubernetes::Api::open(loop_);
        if (!api) return api.error();
        api_ = std::move(*api);

        const config::EnvLookup variable = config::process_environment();
        if (const auto suffixes = parse_decimal(variable("OUTRIDER_POD_SUFFIXES").value_or("")))
            workload_ = leadership::workload_of_pod(variable("POD_NAME").value_or(""), *suffixes);
        leases_ = {.group = "coordination.k8s.io",
                   .plural = "leases",
                   .ns = api_->own_namespace(),
                   .name = group_,
                   .verbs = "get, watch, create, update"};
        return {};
    }

    void close() override {
        loop_.cancel(*this);
        loop_.cancel(retry_timer_);
        call_.reset();
        watch_.cancel();
    }

    leadership::Candidacy& candidacy() override { return election_; }

    void carry_out() override {
        if (retry_timer_.scheduled()) return;
        std::optional<leadership::LeaseRequest> request = election_.take_request();
        if (!request) return;

        const bool writes = request->write.has_value();
        const bool creates = writes && request->write->uid.empty();
        if (writes) request->write->workload = workload_;
        // Create the Lease with PUT instead of POST. A Kubernetes Role that is limited to one resource name
        // cannot allow POST.
        call_ = api_->call(leases_, writes ? "PUT" : "GET", "/" + group_,
                           writes ? encode_lease(*request->write, group_) : std::string(), request->timeout,
                           [this, writes, creates](kubernetes::Reply& reply) {
                               if (writes) {
                                   on_written(reply, creates);
                               } else {
                                   on_read(reply);
                               }
                               changed_();
                           });
    }

    std::optional<config::HostPort> address_of(const leadership::Leader& leader) const override {
        if (leader.port == 0 || !is_ip_literal(leader.host)) return std::nullopt;
        return config::HostPort{leader.host, leader.port};
    }

    bool has_same_name(const leadership::Leader& leader) const override {
        return leader.name == name_ && leader.port != 0 && address_of(leader) != address_;
    }

    std::string shared_secret() const override { return secrets_.empty() ? election_.secret() : ""; }

    void set_secrets(const config::LeadershipSettings& group) override {
        secrets_ = bare_secrets(group.secrets);
        election_.set_announcement(MemberCredentials(group).announcement());
    }

    bool blocks_others() const override {
        return election_.may_hold() && read_failure_.empty() && write_failure_.empty();
    }

    void set_status(const leadership::MemberStatus& status) override {
        election_.set_store_works(status.store == leadership::StoreState::kWorking);
    }
    void seek_successor(leadership::Wanted wanted) override {
        election_.seek_successor(wanted, uv::read_boot_clock());
    }
    bool has_successor() const override { return election_.has_successor(); }

    std::string waits_for() const override {
        // The first election takes one lease duration. This pod stays unready until the election is over, so
        // that the traffic keeps going to the older pods, which have no sidecar.
        const bool never_held = election_.record().token == 0 && election_.record().holder.empty();
        if (election_.informed() && never_held && !election_.expired())
            return "the first election takes place one lease duration after the Lease was created";
        if (election_.informed()) return secret_mismatch();
        const std::string& failure = read_failure_.empty() ? write_failure_ : read_failure_;
        return "waiting for the Lease " + group_ + (failure.empty() ? "" : ": " + failure);
    }

    std::string problem() const override {
        if (!read_failure_.empty()) return "cannot read the Lease: " + read_failure_;
        if (!write_failure_.empty()) return "cannot write the Lease: " + write_failure_;
        const std::string& holder = election_.record().holder;
        if (!holder.empty() && leadership::node_of_holder(holder).empty() && !election_.expired())
            return "the Lease is held by " + holder +
                   ", which is not a sidecar; if another program uses this Lease, rename the group";
        if (std::string mismatch = secret_mismatch(); !mismatch.empty()) return mismatch;
        if (!watch_failure_.empty() && uv::read_boot_clock() < watch_proven_at_)
            return "cannot watch the Lease, so handovers are slow: " + watch_failure_;
        return {};
    }

  private:
    // Returns why the leader would reject this member's secret, or an empty string. A member with the wrong
    // secret stays unready, which stops a rolling update.
    std::string secret_mismatch() const {
        const LeaseRecord& record = election_.record();
        const std::string node = leadership::node_of_holder(record.holder);
        if (node.empty() || election_.expired() || election_.may_hold() || address_.port == 0) return {};
        if (secrets_.empty() && election_.secret().empty())
            return "the leader " + node +
                   " has a `secret` in its config file; give this sidecar the same one";
        if (!secrets_.empty() && !record.secret.empty() && !contains(secrets_, record.secret))
            return "the leader " + node +
                   " uses the secret in the Lease; add that one to `secret`, or remove the setting "
                   "(docs/leader-election.md, \"Kubernetes Lease backend\")";
        return {};
    }

    // Returns true if another workload owns the Lease. A renamed copy of a workload has the same
    // configuration, but must never follow the original's leader.
    bool is_foreign(const LeaseRecord& record) const {
        return !workload_.empty() && !record.workload.empty() && record.workload != workload_;
    }

    void on_read(const kubernetes::Reply& reply) {
        const std::optional<LeaseRecord> record = reply.status == 404 ? LeaseRecord{} : record_of(reply);
        if (!record) {
            fail(reply, read_failure_);
            return;
        }
        if (is_foreign(*record)) {
            read_failure_ = fmt::format(
                "the Lease belongs to the workload {0}, not to {1}. Run `outrider inject` after the rename. "
                "If {0} is gone, run `kubectl delete lease {2}`",
                record->workload, workload_, group_);
            election_.on_failed(uv::read_boot_clock());
            return;
        }

        if (!read_failure_.empty()) {
            read_failure_.clear();
            log_info("{}: the Lease can be read again", group_);
            write_failure_.clear();
        }

        // A watch can stop delivering events without ending. If it has missed this version, replace it.
        if (record->version != watched_version_) watch_.cancel();
        on_record(*record);
        forget_write_failure();
    }

    void on_record(const LeaseRecord& record) {
        election_.on_response(record, uv::read_boot_clock());
        if (!watch_.in_flight() && !watch_backs_off_ && !record.uid.empty()) watch(record.version);
    }

    void on_written(const kubernetes::Reply& reply, bool creates) {
        if (const std::optional<LeaseRecord> record = record_of(reply)) {
            write_failure_.clear();
            if (creates)
                log_info(
                    "{}: created the Lease; a member that is not yet the leader waits {} for a previous "
                    "leader",
                    group_, to_string(record->lease));
            on_record(*record);
            if (election_.may_hold()) holds_until_ = uv::read_boot_clock() + lease_;
            return;
        }

        // Another member may have written first. If that member created the Lease, the API server rejects
        // this PUT because it has no resource version.
        const bool lost_race = reply.status == 409 || (creates && reply.version_refused);
        if (lost_race) {
            election_.on_failed(uv::read_boot_clock());
            return;
        }
        fail(reply, write_failure_);
    }

    static std::optional<LeaseRecord> record_of(const kubernetes::Reply& reply) {
        return reply.failure.empty() ? leadership::decode_lease(reply.body) : std::nullopt;
    }

    void fail(const kubernetes::Reply& reply, std::string& failure) {
        failure = reply.failure.empty() ? "the API server's response is not a Lease" : reply.failure;
        const Instant now = uv::read_boot_clock();
        election_.on_failed(now);
        if (reply.retry_after > Duration(0) && now >= holds_until_)
            loop_.schedule(retry_timer_, std::min(reply.retry_after, lease_));
    }

    void on_retry_due() { changed_(); }

    // Clears the write failure of a follower. A follower never writes, so the failure would otherwise be
    // reported forever.
    void forget_write_failure() {
        const Instant now = uv::read_boot_clock();
        if (election_.leader(now) && !election_.own_term(now)) write_failure_.clear();
    }

    // Watches the Lease for changes after `version`. The API server may reject `version` as too old if the
    // Lease has not changed for a while. Watching from version 0 would avoid that problem, but an API server
    // on etcd 3.4 rejects version 0.
    void watch(const std::string& version) {
        watched_version_ = version;
        watch_ = api_->watch(leases_, "fieldSelector=metadata.name%3D" + group_, version,
                             std::bind_front(&LeaseBackend::on_event, this),
                             std::bind_front(&LeaseBackend::on_watch_end, this));
    }

    void on_watch_end(const std::string& failure, Duration retry_after) {
        const Duration wait = std::min(retry_after, lease_);
        watch_failure_ = failure;
        watch_proven_at_ = uv::read_boot_clock() + wait + kLeaseWatchProvenAfter;
        watch_backs_off_ = true;
        loop_.schedule(*this, std::max(wait, kLeaseWatchBackoff));
    }

    void on_timeout(Instant) override {
        watch_backs_off_ = false;
        election_.refresh(uv::read_boot_clock());
        changed_();
    }

    void on_event(const std::string& type, const nlohmann::json& object) {
        const std::optional<LeaseRecord> record =
            type == "DELETED" ? LeaseRecord{} : leadership::decode_lease(object);
        if (!record || is_foreign(*record)) return;
        watched_version_ = record->version;
        // After a release, the group has no leader for as long as its members wait.
        if (record->released) loop_.cancel(retry_timer_);
        election_.on_watch_event(*record, uv::read_boot_clock());
        forget_write_failure();
        changed_();
    }

    uv::Loop& loop_;
    const std::string group_;
    const Duration lease_;
    const std::string name_;
    const config::HostPort address_;
    std::vector<std::string> secrets_;  // from the local config file
    std::string workload_;              // empty: ownership is not checked
    leadership::LeaseElection election_;
    const std::function<void()> changed_;
    std::shared_ptr<kubernetes::Api> api_;
    kubernetes::Resource leases_;
    std::unique_ptr<kubernetes::Api::Call> call_;
    http::Fetch watch_;
    std::string watched_version_;
    bool watch_backs_off_ = false;
    Instant watch_proven_at_{};

    // No request is sent while this timer runs.
    MemberTimer<&LeaseBackend::on_retry_due> retry_timer_{*this};

    // The Lease names this member until about this time, unless it is renewed.
    Instant holds_until_{};

    // Each of these says why the latest request of its kind failed, or is empty.
    std::string read_failure_;
    std::string write_failure_;
    std::string watch_failure_;
};

}  // namespace

std::unique_ptr<ElectionBackend> make_lease_backend(ElectionContext context) {
    return std::make_unique<LeaseBackend>(std::move(context));
}

}  // namespace outrider::proxy
