// Changes the configuration of a running sidecar, and opens the listeners that it names.
#include <map>
#include <tuple>

#include <unistd.h>

#include "base/log.h"
#include "config/validate.h"
#include "proxy/rollout/rollouts.h"
#include "proxy/server.h"

namespace outrider::proxy {

namespace {
using namespace std::chrono_literals;

// The port of a removed listener counts as ours for this long.
constexpr Duration kPortLinger = 1s;

std::string listener_key(const config::ListenerSettings& l) {
    return l.name + " " + config::to_string(l.listen);
}

// Lists the changed settings that need a restart.
std::vector<std::string> needs_restart(const config::Settings& now, const config::Settings& next) {
    std::vector<std::string> out;
    const auto note = [&](bool differs, const char* key) {
        if (differs)
            out.push_back(std::string("warning: ") + key + " changed; it takes effect at the next start");
    };
    note(now.runtime.workers != next.runtime.workers, "runtime.workers");
    note(now.gossip != next.gossip, "gossip");
    note(now.gossip && now.node != next.node, "node");
    note(now.admin != next.admin, "admin");
    note(now.control != next.control, "control");
    note(now.control && std::tie(now.node.name, now.node.service, now.node.state) !=
                            std::tie(next.node.name, next.node.service, next.node.state),
         "node, as the quorum knows it,");
    note(now.log.access != next.log.access, "log.access");
    note(now.log.access_format != next.log.access_format, "log.access_format");
    return out;
}

// An old and a new majority could each elect a leader. Empty: nothing differs.
std::string leadership_differs(const config::Settings& now, const config::Settings& next) {
    if (now.leadership.empty() && next.leadership.empty()) return {};
    const auto identity = [](const config::Settings& settings) {
        std::vector<config::LeadershipSettings> groups = settings.leadership;
        for (config::LeadershipSettings& group : groups) {
            group.hold = group.max_staleness = {};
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
    return "leadership: groups, members, secret, lease, guarded listeners, [control], node.name, "
           "node.address and "
           "node.state stay as they are while a sidecar runs. Stop all sidecars of the group, then start "
           "them with "
           "the new file";
}

}  // namespace

OpenSocket::~OpenSocket() {
    if (fd_ >= 0) ::close(fd_);
}

// `check_free` tests that the port is free. It is false for a port that this process already uses under
// another name.
Result<std::vector<OpenSocket>> Server::open_sockets(const config::ListenerSettings& listener,
                                                     bool check_free) const {
    auto address = uv::SocketAddress::to_listen(listener.listen.host, listener.listen.port);
    if (!address) return Error{"listener " + listener.name + ": " + address.error()};
    std::vector<OpenSocket> fds;
    for (std::size_t i = 0; i < workers_.size(); ++i) {
        // The first socket checks that the port is free, and resolves port 0 for all the others.
        // A Unix socket is one for all workers.
        auto fd = address->is_unix() && i != 0
                      ? uv::share_socket(fds.front().fd())
                      : uv::open_listening_socket(*address, true, check_free && i == 0);
        if (!fd) return Error{"listener " + listener.name + ": " + fd.error()};
        fds.emplace_back(*fd);
        if (i == 0) address = uv::local_address(*fd);
    }
    return fds;
}

// Opens all listeners of `next` that are not open yet, or none.
Result<void> Server::open_listeners(const config::Settings& next, OpenSockets& opened) {
    for (const auto& listener : next.listeners) {
        bool known = false;
        if (snapshot_) {
            for (const auto& have : snapshot_->settings.listeners)
                known |= listener_key(have) == listener_key(listener);
        }
        if (known) continue;
        const auto wanted = uv::SocketAddress::to_listen(listener.listen.host, listener.listen.port);
        bool ours = false;
        for (const auto& [name, address] : bound_)
            ours |= wanted && address.text() == wanted->text();
        std::erase_if(leaving_, [this](const auto& left) { return loop_.now() - left.second > kPortLinger; });
        for (const auto& [address, since] : leaving_)
            ours |= wanted && address.text() == wanted->text();
        auto fds = open_sockets(listener, !ours);
        if (!fds) return Error{fds.error()};
        bound_.emplace_back(listener.name, uv::local_address(fds->front().fd()));
        opened.emplace_back(listener.name, std::move(*fds));
    }
    return {};
}

void Server::listen(OpenSockets opened) {
    for (auto& [name, fds] : opened) {
        for (std::size_t i = 0; i < fds.size(); ++i)
            workers_[i]->listen(name, fds[i].release());
    }
}

ReloadResult Server::reload(bool dry_run) {
    ReloadResult result{false, {}, snapshot_->generation};
    if (draining_ && !dry_run) {
        result.messages.emplace_back("draining: the configuration is not changed any more");
        return result;
    }
    std::string text;
    if (rollouts_ && !dry_run && !rollouts_->participant().started()) {
        result.messages.emplace_back(
            "this sidecar still waits for its service's version; reload when it is ready");
    } else if (rollouts_ && !dry_run && rollouts_->participant().voting()) {
        result.messages.emplace_back("a rollout is in progress (check or trial); reload after it ends");
    } else {
        config::LoadResult loaded = load_own_file(text);
        result = use(loaded, dry_run);
    }
    if (dry_run) return result;
    if (!result.ok) {
        ++rejected_;
        rejection_ = {rejection_ ? rejection_->since : loop_.wall(), result.messages};
        for (const std::string& m : result.messages)
            log_error("reload refused: {}", m);
        return result;
    }
    rejection_.reset();
    own_text_ = std::move(text);
    if (rollouts_) rollouts_->reloaded();
    (void)set_log_level(snapshot_->settings.log.level);
    log_info("configuration generation {} is in use", result.generation);
    return result;
}

// Switches to the own file after a reload, or to a version of the service. A dry run builds no snapshot,
// since metrics last as long as the process.
ReloadResult Server::use(config::LoadResult& loaded, bool dry_run) {
    ReloadResult result{false, {}, snapshot_->generation};
    for (const auto& d : loaded.diagnostics)
        result.messages.push_back(config::to_string(d));
    if (loaded.settings) {
        if (std::string why = leadership_differs(started_with_, *loaded.settings); !why.empty()) {
            result.messages.push_back(std::move(why));
            loaded.settings.reset();
        }
    }
    // Its clusters would stay without endpoints.
    if (loaded.settings && loaded.settings->gossip && !started_with_.gossip) {
        result.messages.emplace_back("gossip: a running sidecar cannot add [gossip]; restart it");
        loaded.settings.reset();
    }
    if (loaded.settings && !rollouts_ && config::uses_registry(*loaded.settings)) {
        result.messages.emplace_back("control: a running sidecar cannot join the registry; restart it");
        loaded.settings.reset();
    }
    // A mistyped path must not take a serving sidecar out.
    if (loaded.settings && loaded.settings->tls && loaded.settings->tls != snapshot_->settings.tls) {
        if (const auto identity = uv::read_identity(*loaded.settings->tls); !identity) {
            result.messages.push_back("tls: " + identity.error());
            loaded.settings.reset();
        }
    }
    OpenSockets opened;
    const auto bound_before = bound_;
    if (loaded.settings && !dry_run) {
        if (auto ok = open_listeners(*loaded.settings, opened); !ok) {
            bound_ = bound_before;
            result.messages.push_back(ok.error());
            loaded.settings.reset();
        }
    }
    if (loaded.settings && !dry_run) {
        if (auto ok = stores_->open(loaded.settings->stores); !ok) {
            bound_ = bound_before;
            result.messages.push_back(ok.error());
            loaded.settings.reset();
        }
    }
    if (!loaded.settings) return result;
    result.ok = true;
    for (std::string& m : needs_restart(started_with_, *loaded.settings))
        result.messages.push_back(std::move(m));
    if (dry_run) return result;
    for (const std::string& m : result.messages)
        log_warning("reload: {}", m);
    const auto previous = snapshot_;
    activate(make_snapshot(loaded));
    for (const auto& had : previous->settings.listeners) {
        bool stays = false;
        for (const auto& has : snapshot_->settings.listeners)
            stays |= listener_key(has) == listener_key(had);
        if (stays) continue;
        const auto address = uv::SocketAddress::to_listen(had.listen.host, had.listen.port);
        std::erase_if(bound_, [&](const auto& b) {
            const bool gone = b.first == had.name &&
                              (!address || had.listen.port == 0 || b.second.text() == address->text());
            if (gone) leaving_.emplace_back(b.second, loop_.now());
            return gone;
        });
        for (auto& worker : workers_)
            worker->unlisten(had.name);
    }
    listen(std::move(opened));
    result.generation = snapshot_->generation;
    return result;
}

}  // namespace outrider::proxy
