// Checks and changes the configuration of a running sidecar.
#include <filesystem>
#include <map>
#include <tuple>
#include <utility>

#include "base/log.h"
#include "base/sha256.h"
#include "config/rules/validate.h"
#include "config/safety_checks.h"
#include "config/text/source.h"
#include "config/text/variables.h"
#include "proxy/gossip/gossip.h"
#include "proxy/rollout/rollouts.h"
#include "proxy/server/reloaded_secrets.h"
#include "proxy/server/server.h"

namespace outrider::proxy {

namespace {

std::string listener_key(const config::ListenerSettings& l) {
    return l.name + " " + config::to_string(l.listen);
}

// Returns the settings that the process would run with after a reload to `next`, apart from its routing.
config::Settings reloaded_with(config::Settings running, const config::Settings& next) {
    take_reloaded_secrets(running, next);
    return running;
}

// Lists the changed settings that need a restart.
std::vector<std::string> needs_restart(const config::Settings& now, const config::Settings& next) {
    std::vector<std::string> keys = config::changes_needing_restart(now, next);
    // A change to [node] needs a restart only if other processes identify this sidecar by those settings.
    if (now.gossip && now.node != next.node) keys.emplace_back("node");
    if (now.control && std::tie(now.node.name, now.node.service, now.node.state) !=
                           std::tie(next.node.name, next.node.service, next.node.state))
        keys.emplace_back("node (as registered with the control plane)");
    return keys;
}

// Returns an error message if an election setting has changed, and otherwise an empty string. If a reload
// could change these settings, members with the old and the new settings could each elect a leader.
std::string leadership_differs(const config::Settings& now, const config::Settings& next) {
    if (now.leadership.empty() && next.leadership.empty()) return {};
    const auto identity = [](const config::Settings& settings) {
        std::vector<config::LeadershipSettings> groups = settings.leadership;
        for (config::LeadershipSettings& group : groups) {
            group.members = {};  // see Leadership::check_members()
            group.previous_members = {};
            group.hold = {};
            group.max_staleness = {};
            group.reads = {};
        }
        std::map<std::string, std::string> guarded;  // the listener of each group
        for (const config::RouteSettings& route : settings.routes) {
            if (!route.leader_guard.empty()) guarded[route.leader_guard] = route.listener;
        }
        for (auto& [group, name] : guarded) {
            for (const config::ListenerSettings& listener : settings.listeners) {
                if (listener.name == name) name = listener_key(listener);
            }
        }
        return std::tuple(settings.node.name, settings.node.address, settings.node.state, settings.control,
                          std::move(groups), std::move(guarded));
    };
    if (identity(now) == identity(next)) return {};
    return "leadership: groups, backend, tls, lease, standby, guarded listeners, node.name, node.address, "
           "node.state, and [control] except for its endpoints and secrets, cannot change while a sidecar is "
           "running. Nor can a first `secret` be added, or the last one removed. Restart the sidecars as "
           "docs/leader-election.md describes under \"Changing a running group\"";
}

// Finds the routes that would lose access to their stored idempotency keys under `next`. The result maps the
// name of each affected store to a description of the first such route that uses the store.
std::map<std::string, std::string> key_losses(const config::Settings& now, const config::Settings& next) {
    std::map<std::string, std::string> out;
    if (now.stores.empty() || now.routes == next.routes) return out;
    for (const config::Weakening& found : config::weakenings(now, next)) {
        if (found.safety_check != config::kKeys) continue;
        const config::RouteSettings& route = now.routes[found.before];
        std::string loss = "route '" + route.name + "' " + std::string(found.reason);
        if (found.after && next.routes[*found.after].name != route.name)
            loss += " (see the new route '" + next.routes[*found.after].name + "')";
        if (route.idempotency->moves()) out.try_emplace(route.idempotency->previous_store, loss);
        if (found.reason != config::kPreviousStoreLost)
            out.try_emplace(route.idempotency->store, std::move(loss));
    }
    return out;
}

}  // namespace

void Server::reload(const ReloadRequest& request, const std::function<void(const ReloadResult&)>& done) {
    ReloadResult result{.ok = false, .messages = {}, .generation = snapshot_->generation};
    if (fixed_text_) {
        result.messages.emplace_back(
            "this sidecar was started with --to and has no config file; save the output of --print-config, "
            "and restart with -c FILE");
        if (!request.dry_run) log_warning("reload refused: {}", result.messages.back());
        done(result);
        return;
    }
    if (draining() && !request.dry_run) {
        result.messages.emplace_back("draining: the configuration can no longer be changed");
        done(result);
        return;
    }

    config::ParsedFile own;
    config::LoadResult loaded;
    const bool yields_to_rollouts = rollouts_ && !request.dry_run;
    if (yields_to_rollouts && !rollouts_->participant().started()) {
        result.messages.emplace_back(
            "this sidecar is still waiting for its service's config version; reload when it is ready");
    } else if (yields_to_rollouts && rollouts_->participant().voting() &&
               !rollouts_->participant().presence().view().next->id.dry_run()) {
        result.messages.emplace_back(
            "a rollout is in progress (validation or canary phase); reload after it ends");
    } else {
        loaded = load_local_config(own);
    }

    if (loaded.settings && control_) {
        const config::Settings next = reloaded_with(started_with_, *loaded.settings);
        const std::vector<config::ControlEndpoint>& endpoints = next.control->endpoints;
        const bool unchecked =
            endpoints != started_with_.control->endpoints && endpoints != request.checked_endpoints;
        if (unchecked && check(loaded).ok) {
            check_endpoints(next, request, done);
            return;
        }
    }

    std::map<std::string, std::string> losses;
    if (loaded.settings && !request.allow_keys) losses = key_losses(snapshot_->settings, *loaded.settings);
    // If the file has other errors too, report only those, which avoids searching a key store.
    if (!losses.empty() && !check(loaded).ok) losses.clear();
    for (const auto& [store, loss] : losses) {
        const auto known = request.holds_keys.find(store);
        if (known == request.holds_keys.end()) {
            // The reload starts over after the search, because the file and the configuration may have
            // changed in the meantime.
            auto reload_again = [this, done, name = store, again = request](bool holds) mutable {
                again.holds_keys[name] = holds;
                if (!finishing_) reload(again, done);
            };
            stores_->may_hold_keys(store, reload_again);
            return;
        }
        if (!known->second) continue;
        result.messages.push_back(loss + ". Store " + store +
                                  " may hold unexpired idempotency keys, whose retries could be executed "
                                  "again; if that is intended, use `outrider reload --allow keys`");
    }

    if (result.messages.empty()) result = request.dry_run ? check(loaded) : use(loaded);
    if (!request.dry_run) record_reload(result, std::move(own));
    done(result);
}

void Server::check_endpoints(const config::Settings& next, ReloadRequest request,
                             const std::function<void(const ReloadResult&)>& done) {
    const client::ClientOptions options = control_options(next);
    request.checked_endpoints = next.control->endpoints;
    const auto running = endpoint_checks_.emplace(endpoint_checks_.end());
    running->emplace(*control_, options, [=, this](Result<void> verdict) {
        endpoint_checks_.erase(running);
        if (finishing_) return;
        if (!control_->has_room_for(options.endpoints))
            verdict = Error{"a sidecar can use only 64 different endpoints between restarts"};
        if (verdict) {
            reload(request, done);
            return;
        }
        const ReloadResult result{.ok = false,
                                  .messages = {"control.endpoints: " + verdict.error().message},
                                  .generation = snapshot_->generation};
        if (!request.dry_run) record_reload(result, {});
        done(result);
    });
}

// The groups get their secrets with the snapshot.
void Server::apply_secrets() {
    take_reloaded_secrets(started_with_, snapshot_->settings);
    if (gossip_) gossip_->set_keys(started_with_.gossip->keys);
    if (control_) control_->reconfigure(control_options(started_with_));
}

void Server::record_reload(const ReloadResult& result, config::ParsedFile own) {
    if (!result.ok) {
        ++rejected_;
        rejection_ = {rejection_ ? rejection_->since : loop_.wall(), result.messages};
        for (const std::string& m : result.messages)
            log_error("reload refused: {}", m);
        return;
    }

    rejection_.reset();
    local_config_ = std::move(own);
    warn_of_unused_sockets();
    if (rollouts_) rollouts_->reloaded(snapshot_->settings);
    (void)set_log_level(snapshot_->settings.log.level);
    log_info("configuration generation {} is in use", result.generation);
}

std::string Server::file_difference() const {
    // A pipe cannot be read twice, and opening one could block.
    std::error_code ignored;
    if (fixed_text_ || std::filesystem::is_other(config_path_, ignored)) return {};
    const Result<std::string> text = config::read_file(config_path_);
    if (!text) return text.error().message;
    return would_change_settings(*text) ? "differs from the configuration in use" : "";
}

std::string Server::file_checksum() const {
    Sha256 hash;
    hash.add(local_config_.text);
    const Sha256::Digest digest = hash.finish();
    return fmt::format("{:02x}{:02x}{:02x}{:02x}", digest[0], digest[1], digest[2], digest[3]);
}

std::vector<std::string> Server::pending_restart() const {
    return needs_restart(started_with_, snapshot_->settings);
}

// Returns the error of the first part of the running sidecar that cannot switch to `next`.
Result<void> Server::check_parts(const config::Settings& next) const {
    if (std::string why = leadership_differs(reloaded_with(started_with_, next), next); !why.empty())
        return Error{std::move(why)};
    if (auto ok = check_secrets_overlap(snapshot_->settings, next); !ok) return ok;
    if (auto ok = leadership_->check_members(next); !ok) return ok;
    // Gossip can be started only when the process starts. If a reload added it, the clusters that discover
    // their endpoints through gossip would never get any.
    if (next.gossip && !started_with_.gossip)
        return Error{"gossip: a running sidecar cannot add [gossip]; restart it"};
    if (!rollouts_ && config::uses_registry(next))
        return Error{"control: a running sidecar cannot join the registry; restart it"};
    // A mistyped certificate path must not make a serving sidecar unready.
    if (next.tls && next.tls != snapshot_->settings.tls) {
        if (const auto identity = uv::read_identity(*next.tls); !identity)
            return identity.error().with_context("tls");
    }
    // Reject a config that would make the sidecar unready, because a rollout of that config would make all
    // replicas unready.
    if (std::string why = pod_problem(pod_, next);
        !why.empty() && pod_problem(pod_, snapshot_->settings).empty())
        return Error{std::move(why)};
    if (auto ok = check_roots(next.clusters, snapshot_->settings.clusters); !ok) return ok;
    if (auto ok = discovery_->check(next.clusters); !ok) return ok;
    if (auto ok = listeners_.check(next.listeners); !ok) return ok;
    return stores_->check(next.stores);
}

// Validates without building a snapshot. A snapshot registers metrics, which would stay for the life of the
// process even if the configuration is never used.
ReloadResult Server::check(const config::LoadResult& loaded) const {
    ReloadResult result{.ok = false, .messages = {}, .generation = snapshot_->generation};
    for (const auto& d : loaded.diagnostics)
        result.messages.push_back(config::to_string(d));
    if (!loaded.settings) return result;
    if (const auto ok = check_parts(*loaded.settings); !ok) {
        result.messages.push_back(
            config::Variables(local_config_.document, local_config_.lookup(config::process_environment()))
                .conceal(ok.error().message));
        return result;
    }

    result.ok = true;
    for (const std::string& key :
         needs_restart(reloaded_with(started_with_, *loaded.settings), *loaded.settings))
        result.messages.push_back("warning: " + key + " changed; it takes effect at the next start");
    return result;
}

ReloadResult Server::use(config::LoadResult& loaded) {
    ReloadResult result = check(loaded);
    if (!result.ok) return result;
    const auto refuse = [&result](const std::string& why) {
        result.ok = false;
        result.messages.push_back(why);
        return result;
    };

    // The key stores are opened last, because that step also removes stores and cannot be undone.
    auto opened = listeners_.open(loaded.settings->listeners);
    if (!opened) return refuse(opened.error().message);
    if (const auto ok = stores_->open(loaded.settings->stores); !ok) return refuse(ok.error().message);

    for (const std::string& m : result.messages)
        log_warning("reload: {}", m);
    hazards_ = std::move(loaded.hazards);
    for (const config::Diagnostic& hazard : hazards_)
        log_warning("serving a config version in spite of an error: {}", config::to_string(hazard));
    activate(make_snapshot(loaded));
    apply_secrets();
    listeners_.apply(snapshot_->settings.listeners, std::move(*opened));
    begin_accepting();
    result.generation = snapshot_->generation;
    return result;
}

}  // namespace outrider::proxy
