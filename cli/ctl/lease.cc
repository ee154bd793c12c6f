// Implements `outrider ctl lease`, with the commands grant, revoke, keepalive, ttl and list.
#include <csignal>

#include "base/uv/acceptor.h"
#include "cli/ctl/run.h"
#include "control/client/lease_keeper.h"

namespace outrider::cli {
namespace {

std::int64_t lease_id(const std::string& text) {
    return static_cast<std::int64_t>(*parse_id(text));
}

std::string lease_text(std::int64_t id) {
    return hex_id(static_cast<std::uint64_t>(id));
}

void add_id(CLI::App& command, std::string& id) {
    command.add_option("id", id, "The lease ID")->required()->check(check_id);
}

void add_grant(CLI::App& lease, const CtlOptionsPtr& options) {
    struct Arguments {
        std::int64_t ttl = 0;
        std::string id = "0";
    };
    auto arguments = std::make_shared<Arguments>();
    auto* grant = lease.add_subcommand("grant", "Create a lease");
    grant->add_option("ttl", arguments->ttl, "Seconds until the lease expires unless it is renewed")
        ->required()
        ->check(whole_number(1, "seconds"));
    grant->add_option("--id", arguments->id, "The lease ID (default: chosen by the server)")->check(check_id);
    run_when_parsed(*grant, options, [arguments](CtlRun& run) {
        v3::LeaseGrantRequest request;
        request.set_ttl(arguments->ttl);
        request.set_id(lease_id(arguments->id));
        run.show(request, [&](const v3::LeaseGrantResponse& response) {
            return "lease " + lease_text(response.id()) + " granted for " + std::to_string(response.ttl()) +
                   " s\n";
        });
    });
}

void add_revoke(CLI::App& lease, const CtlOptionsPtr& options) {
    auto id = std::make_shared<std::string>();
    auto* revoke = lease.add_subcommand("revoke", "Revoke a lease and delete its keys");
    add_id(*revoke, *id);
    run_when_parsed(*revoke, options, [id](CtlRun& run) {
        v3::LeaseRevokeRequest request;
        request.set_id(lease_id(*id));
        run.show(request, [&](const v3::LeaseRevokeResponse&) {
            return "lease " + lease_text(lease_id(*id)) + " revoked\n";
        });
    });
}

// Renews the lease every third of its TTL, until Ctrl-C or until the lease is gone. client::LeaseKeeper
// computes the time of each renewal.
class KeepAliveRun {
  public:
    KeepAliveRun(CtlRun& run, std::int64_t id, bool once)
        : run_(run),
          id_(id),
          once_(once),
          signals_(run.loop(), {SIGINT, SIGTERM}, [this](int) { run_.finish(); }) {
        renew();
    }

  private:
    void renew() {
        v3::LeaseKeepAliveRequest request;
        request.set_id(id_);
        const Instant sent = run_.loop().now();
        if (keeper_) keeper_->renewal_sent(sent);
        run_.client().call(
            request, run_.call_options(),
            [this, sent](const client::Reply<v3::LeaseKeepAliveResponse>& reply) { on_reply(sent, reply); });
    }

    void on_reply(Instant sent, const client::Reply<v3::LeaseKeepAliveResponse>& reply) {
        const Instant now = run_.loop().now();
        const Duration ttl = std::chrono::seconds(reply.body.ttl());
        if (!reply.ok() && (!keeper_ || once_)) {
            run_.fail(CtlRun::reason_of(reply));
            return;
        }
        if (reply.ok() && ttl == Duration(0)) {
            run_.fail("lease not found: " + lease_text(id_));
            return;
        }

        if (!keeper_) keeper_.emplace(sent, ttl);
        if (reply.ok()) {
            keeper_->renewal_acked(sent, ttl, now);
        } else {
            keeper_->renewal_failed(now);
        }
        if (keeper_->observe(now) != client::LeaseKeeper::State::kHeld) {
            run_.fail("could not renew the lease in time: " +
                      (reply.ok() ? "the response came too late" : printable(reply.reason)));
            return;
        }

        if (reply.ok()) {
            run_.print(run_.json() ? client::to_json(reply.body) + "\n"
                                   : "lease " + lease_text(id_) + " renewed for " +
                                         std::to_string(reply.body.ttl()) + " s\n");
        }
        if (once_) {
            run_.finish();
        } else {
            run_.loop().after(std::max(keeper_->next_action() - now, Duration(0)), [this] { renew(); });
        }
    }

    CtlRun& run_;
    const std::int64_t id_;
    const bool once_;
    uv::Signals signals_;
    // This is empty until the first renewal has reported the lease's time to live.
    std::optional<client::LeaseKeeper> keeper_;
};

void add_keepalive(CLI::App& lease, const CtlOptionsPtr& options) {
    struct Arguments {
        std::string id;
        bool once = false;
    };
    auto arguments = std::make_shared<Arguments>();
    auto* keepalive = lease.add_subcommand("keepalive", "Keep renewing a lease until Ctrl-C");
    add_id(*keepalive, arguments->id);
    keepalive->add_flag("--once", arguments->once, "Renew the lease once and exit");
    keepalive->callback([arguments, options] {
        CtlRun run(*options);
        std::unique_ptr<KeepAliveRun> renewals;
        *options->exit_code = run.run([&] {
            renewals = std::make_unique<KeepAliveRun>(run, lease_id(arguments->id), arguments->once);
        });
    });
}

void add_ttl(CLI::App& lease, const CtlOptionsPtr& options) {
    struct Arguments {
        std::string id;
        bool keys = false;
    };
    auto arguments = std::make_shared<Arguments>();
    auto* ttl =
        lease.add_subcommand("ttl", "Print a lease's remaining time; exit 1 if the lease does not exist");
    add_id(*ttl, arguments->id);
    ttl->add_flag("--keys", arguments->keys, "Also print the keys attached to the lease");
    run_when_parsed(*ttl, options, [arguments](CtlRun& run) {
        v3::LeaseTimeToLiveRequest request;
        request.set_id(lease_id(arguments->id));
        request.set_keys(arguments->keys);
        run.execute(request, [&](const v3::LeaseTimeToLiveResponse& response) {
            const bool gone = response.ttl() < 0;
            if (run.json()) {
                run.print(client::to_json(response) + "\n");
                run.finish(gone ? 1 : 0);
                return;
            }
            if (gone) {
                run.fail("lease not found: " + lease_text(response.id()));
                return;
            }
            std::string text = "lease " + lease_text(response.id()) + " has " +
                               std::to_string(response.ttl()) + " s left of " +
                               std::to_string(response.grantedttl()) + " s\n";
            for (const std::string& key : response.keys())
                text += printable(key) + "\n";
            run.print(text);
            run.finish();
        });
    });
}

void add_lease_list(CLI::App& lease, const CtlOptionsPtr& options) {
    auto* list = lease.add_subcommand("list", "List all leases");
    run_when_parsed(*list, options, [](CtlRun& run) {
        run.show(v3::LeaseLeasesRequest(), [&](const v3::LeaseLeasesResponse& response) {
            Table table({"LEASE"});
            for (const v3::LeaseStatus& status : response.leases())
                table.add({lease_text(status.id())});
            return table.text();
        });
    });
}

}  // namespace

void add_ctl_lease(CLI::App& ctl, const CtlOptionsPtr& options) {
    auto* lease = ctl.add_subcommand("lease", "Grant, renew, inspect and revoke leases");
    lease->require_subcommand(1);
    add_grant(*lease, options);
    add_revoke(*lease, options);
    add_keepalive(*lease, options);
    add_ttl(*lease, options);
    add_lease_list(*lease, options);
}

}  // namespace outrider::cli
