#include "proxy/discovery/discovery.h"

#include <algorithm>
#include <list>
#include <string_view>
#include <unordered_set>
#include <utility>

#include "base/address.h"
#include "base/log.h"
#include "base/tls/context.h"
#include "base/uv/acceptor.h"
#include "base/uv/identity_files.h"
#include "config/rules/validate.h"
#include "config/text/network.h"
#include "config/text/syntax.h"
#include "proxy/discovery/dns_source.h"
#include "proxy/discovery/shared_addresses.h"
#include "proxy/kubernetes/service_watch.h"

namespace outrider::proxy {

namespace {

constexpr Duration kInheritedWarningDelay = std::chrono::seconds(2);

std::string endpoint_id(const std::string& ip, std::uint16_t port) {
    return config::to_string(config::HostPort{ip, port});
}

// Returns the name of the hidden cluster with which prepare() looks up this cluster's endpoints ahead of
// time. The name starts with '@', so it cannot collide with a configured name. Returns an empty name if all
// endpoints are literal addresses, which need no lookup.
std::string prefetch_name(const config::ClusterSettings& cluster) {
    if (cluster.discover) return "@" + config::to_string(*cluster.discover);
    std::string name;
    bool named = false;
    for (const config::HostPort& endpoint : cluster.endpoints) {
        named |= !uv::SocketAddress::parse(endpoint.host, endpoint.port).ok();
        name += (name.empty() ? "@" : ",") + config::to_string(endpoint);
    }
    return named ? name : std::string();
}

// Covers RFC 1918, RFC 6598 and RFC 4193, and loopback and link-local addresses.
bool is_private_address(const std::string& ip) {
    static const std::vector<config::Network> networks = [] {
        std::vector<config::Network> out = config::local_networks();
        for (const char* const text :
             {"10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "169.254.0.0/16", "fc00::/7"})
            out.push_back(*config::parse_network(text));
        return out;
    }();
    return config::any_contains(networks, ip);
}

// Returns the Host header for an HTTPS endpoint. It omits port 443, as browsers do, because some servers do
// not recognize their host name if that port is appended.
std::string https_authority(const std::string& name, const uv::SocketAddress& address) {
    constexpr std::uint16_t kHttpsPort = 443;
    const std::uint16_t port = address.is_unix() ? kHttpsPort : address.port();
    const std::string authority =
        endpoint_id(name.ends_with('.') ? name.substr(0, name.size() - 1) : name, port);
    return port == kHttpsPort ? authority.substr(0, authority.rfind(':')) : authority;
}

}  // namespace

Result<void> check_roots(const std::vector<config::ClusterSettings>& clusters,
                         const std::vector<config::ClusterSettings>& in_use) {
    std::unordered_set<std::string_view> known;
    for (const config::ClusterSettings& cluster : in_use)
        known.insert(cluster.ca);
    for (const config::ClusterSettings& cluster : clusters) {
        if (cluster.ca.empty() || !known.insert(cluster.ca).second) continue;
        if (const auto roots = uv::read_identity({.certificate = "", .key = "", .ca = cluster.ca}); !roots)
            return roots.error().with_context("cluster " + cluster.name);
    }
    return {};
}

JoinedEndpoints join_endpoints(const std::vector<EndpointAddress>& literals,
                               std::span<const std::vector<std::string>* const> found) {
    JoinedEndpoints out{.endpoints = literals, .left_out = 0};
    std::unordered_set<std::string_view> seen;
    for (const EndpointAddress& e : literals)
        seen.insert(e.id);
    for (const auto* endpoints : found) {
        for (const std::string& id : *endpoints) {
            if (!seen.insert(id).second) continue;
            if (out.endpoints.size() >= config::kEndpointsMax) {
                ++out.left_out;
                continue;
            }
            const auto split = split_host_port(id);
            if (!split) continue;
            if (auto address = uv::SocketAddress::parse(split->host, split->port))
                out.endpoints.push_back({.id = id, .address = *address, .health = nullptr});
        }
    }
    return out;
}

std::string advertised_address(const config::Settings& settings,
                               const std::vector<std::pair<std::string, uv::SocketAddress>>& bound) {
    const config::ListenerSettings* const listener = config::advertised_listener(settings);
    // During a reload, a listener whose address changed is bound twice. Search backward to find the new
    // address.
    const auto open = std::find_if(bound.rbegin(), bound.rend(), [&](const auto& one) {
        return listener != nullptr && one.first == listener->name;
    });
    if (open == bound.rend()) return {};
    const std::string ip = open->second.ip();
    return endpoint_id(config::is_wildcard(ip) ? settings.node.address : ip, open->second.port());
}

// Merges the endpoints from all sources of one cluster. on_timeout() logs a warning if the sources of a
// reloaded cluster find no endpoints.
class Discovery::Cluster final : private Timer {
  public:
    Cluster(Discovery& owner, config::ClusterSettings settings)
        : owner_(&owner), settings_(std::move(settings)) {}

    bool same_sources(const config::ClusterSettings& other) const {
        return settings_.endpoints == other.endpoints && settings_.discover == other.discover;
    }

    void start() {
        for (const config::HostPort& endpoint : settings_.endpoints) {
            // localhost has two addresses, 127.0.0.1 and ::1. A service usually listens on only one of them,
            // so both together count as a single endpoint.
            if (auto address = uv::SocketAddress::to_connect(endpoint.host, endpoint.port)) {
                const std::string host = address->is_localhost ? address->ip() : endpoint.host;
                literals_.push_back({.id = endpoint_id(host, endpoint.port),
                                     .address = *address,
                                     .health = nullptr,
                                     .host = endpoint.host});
            } else {
                add_source(endpoint.host, endpoint.port);
            }
        }
        if (settings_.discover && settings_.discover->kind == config::DiscoverKind::kDns)
            add_source(settings_.discover->name, settings_.discover->port);

        take_instances();
        follow_roots();
        rebuild();
        if (inherited_ && !inherited_->empty()) owner_->loop_.schedule(*this, kInheritedWarningDelay);
    }

    // Until its own sources resolve, the cluster uses the endpoints from the previous configuration.
    void inherit(EndpointSet endpoints) { inherited_ = std::move(endpoints); }

    void use_tls(const config::ClusterSettings& next) {
        const bool same_roots = settings_.ca == next.ca;
        if (settings_.tls == next.tls && settings_.server_name == next.server_name && same_roots) return;
        settings_ = next;
        if (!same_roots) follow_roots();
        rebuild();
    }

    void stop() {
        owner_ = nullptr;
        sources_.clear();
        roots_.reset();
    }

    void refresh_leaders() {
        rebuild();
        owner_->on_change_(settings_.name, set_);
    }
    const EndpointSet& set() const { return set_; }
    // Returns null unless the registry, gossip or Kubernetes provides the endpoints.
    const Service* service() const {
        return settings_.discover ? owner_->find_service(settings_.discover->kind, settings_.discover->name)
                                  : nullptr;
    }
    void refresh_instances() {
        if (!take_instances()) return;
        rebuild();
        owner_->on_change_(settings_.name, set_);
    }

    void tell_sources_of_health() {
        if (sources_.empty()) return;
        std::set<std::string> unhealthy = owner_->health_.unhealthy(settings_.name);
        if (!unhealthy.empty()) {
            // A busy endpoint still serves requests, so its address has not changed and needs no early DNS
            // lookup.
            for (const EndpointStatus& status : owner_->health_.health(settings_.name)->statuses()) {
                if (status.busy) unhealthy.erase(status.id);
            }
        }
        for (DnsSource& source : sources_)
            source.set_unhealthy(unhealthy);
    }

    bool settled() const {
        if (const Service* const from = service()) return from->instances || !from->failure.empty();
        return std::all_of(sources_.begin(), sources_.end(),
                           [](const DnsSource& s) { return s.attempted(); });
    }

    std::string failure() const {
        if (const Service* const from = service()) return from->failure;
        for (const DnsSource& s : sources_) {
            if (!s.failure().empty()) return s.failure();
        }
        return {};
    }

  private:
    // Adds the current leaders, if this cluster forwards to them. A forwarded request uses certificates only
    // if its client used TLS, so with TLS each leader is added twice: without certificates, and with them.
    void add_leaders(std::vector<EndpointAddress>& endpoints) const {
        const auto leaders = owner_->leaders_.find(settings_.name);
        if (leaders == owner_->leaders_.end()) return;
        for (const MemberEndpoint& leader : leaders->second) {
            if (const auto endpoint = leader.to_endpoint()) endpoints.push_back(*endpoint);
        }
        if (settings_.tls == tls::Mode::kOff) return;
        std::vector<EndpointAddress> secured = endpoints;
        add_tls(secured);
        endpoints.insert(endpoints.end(), secured.begin(), secured.end());
    }

    // Passes the service's replicas to the roster, which decides which of them stay in use (roster.h).
    // Returns true if the endpoints have changed.
    bool take_instances() {
        const Service* const from = service();
        if (from == nullptr || !from->instances) return false;
        const std::vector<std::string> before = roster_.endpoints();
        const bool retained_before = roster_.retained() > 0;
        // The roster keeps using some replicas that vanish from the list, in case the source is wrong.
        // Kubernetes reliably knows which pods exist, so start with an empty roster, which has nothing to
        // keep.
        if (settings_.discover->kind == config::DiscoverKind::kKubernetes) roster_ = {};
        roster_.update(owner_->loop_.now(), *from->instances, owner_->health_.unhealthy(settings_.name));
        if (!retained_before && roster_.retained() > 0)
            log_warning(
                "cluster {}: {} lost more than half of its endpoints; lost endpoints that were not "
                "removed stay in use until they fail",
                settings_.name, config::to_string(*settings_.discover));
        return roster_.endpoints() != before;
    }

    void add_source(const std::string& name, std::uint16_t port) {
        sources_.emplace_back(owner_->loop_, *owner_->resolver_, settings_.name, name, port,
                              [this](bool changed) {
                                  if (!changed) return;
                                  rebuild();
                                  owner_->on_change_(settings_.name, set_);
                                  tell_sources_of_health();
                              });
    }

    // Warns if the cluster still uses the endpoints of the previous configuration. Requests keep working in
    // that state, so a mistyped name would otherwise go unnoticed until the next restart.
    void on_timeout(Instant) override {
        if (owner_ == nullptr || !inherited_) return;
        log_warning(
            "cluster {}: the new configuration finds no endpoints, so requests still go to the previous "
            "endpoints; check the names in `discover` and `endpoints`",
            settings_.name);
    }

    void rebuild() {
        const std::vector<std::string> instances = roster_.endpoints();
        std::vector<const std::vector<std::string>*> found{&instances};
        for (const DnsSource& source : sources_)
            found.push_back(&source.endpoints());
        JoinedEndpoints joined = join_endpoints(literals_, found);
        if (joined.left_out > 0 && !truncated_) {
            log_warning("cluster {}: found {} endpoints; only the maximum of {} is used", settings_.name,
                        joined.endpoints.size() + joined.left_out, joined.endpoints.size());
        }
        truncated_ = joined.left_out > 0;

        auto set = std::make_shared<std::vector<EndpointAddress>>(std::move(joined.endpoints));
        name_service(*set);
        mark_unlisted(*set);
        add_names(*set);
        if (settings_.tls != tls::Mode::kOff && settings_.server_name.empty()) {
            std::vector<ResolvedName> names;
            for (const DnsSource& source : sources_)
                names.push_back({source.name(), source.endpoints()});
            add_further_names(*set, names);
        }
        if (!set->empty()) inherited_.reset();
        if (inherited_) *set = *inherited_;
        add_tls(*set);
        add_leaders(*set);
        set_ = std::move(set);
    }

    // Sets `last_listed` on the endpoints whose DNS name no longer exists, which forbids new connections to
    // them. An address is exempt if it is also in the configuration, or belongs to another DNS name that
    // still exists.
    void mark_unlisted(std::vector<EndpointAddress>& endpoints) const {
        std::unordered_map<std::string_view, Instant> listed_until;  // by id
        for (const DnsSource& source : sources_) {
            for (const std::string& id : source.endpoints())
                listed_until[id] = std::max(listed_until[id], source.last_listed().value_or(Instant::max()));
        }
        for (const EndpointAddress& literal : literals_)
            listed_until.erase(literal.id);
        for (EndpointAddress& e : endpoints) {
            const auto found = listed_until.find(e.id);
            if (found != listed_until.end() && found->second != Instant::max()) e.last_listed = found->second;
        }
    }

    // Makes new connections to a private address from DNS wait for a recent answer
    // (proxy/upstream/address_check.h). Of several names with one address, the first that still exists
    // counts.
    void add_names(std::vector<EndpointAddress>& endpoints) const {
        for (EndpointAddress& e : std::span(endpoints).subspan(literals_.size())) {
            if (sources_.empty() || !is_private_address(e.address.ip())) continue;
            for (const DnsSource& source : sources_) {
                if (!std::ranges::binary_search(source.endpoints(), e.id)) continue;
                if (!e.name || !e.name->lists(e.id)) e.name = source.answers();
            }
        }
    }

    // Makes requests name the expected service, so that a sidecar of another service rejects them
    // (base/http/service_field.h). This applies only to the registry and gossip, which list sidecars by their
    // service's name. Other sources may list any server, under any name.
    void name_service(std::vector<EndpointAddress>& endpoints) const {
        const std::optional<config::Discover>& source = settings_.discover;
        if (!source || (source->kind != config::DiscoverKind::kRegistry &&
                        source->kind != config::DiscoverKind::kGossip))
            return;
        for (EndpointAddress& e : endpoints) {
            e.service = source->name;
            e.is_sidecar = true;
        }
    }

    void follow_roots() {
        roots_.reset();
        if (settings_.ca.empty()) return;
        roots_ = std::make_unique<uv::IdentityFiles>(owner_->loop_, "cluster " + settings_.name);
        roots_->follow(tls::Files{.certificate = "", .key = "", .ca = settings_.ca});
    }

    // Each endpoint carries the cluster's TLS options, so requests, health checks and pipelined connections
    // all use them.
    void add_tls(std::vector<EndpointAddress>& endpoints) const {
        std::unordered_map<std::string_view, std::string_view> hosts;  // by id
        for (const DnsSource& source : sources_) {
            for (const std::string& id : source.endpoints())
                hosts.emplace(id, source.name());
        }
        const bool is_public = settings_.tls == tls::Mode::kPublic;
        // The system's root certificates are loaded now, so that no worker waits for the disk.
        if (is_public && !roots_) tls::Context::system();
        for (EndpointAddress& e : endpoints) {
            if (const auto it = hosts.find(e.id); it != hosts.end() && e.host.empty()) e.host = it->second;
            const std::string& name = settings_.server_name.empty() ? e.host : settings_.server_name;
            e.tls = settings_.tls == tls::Mode::kOff ? tls::Options{}
                                                     : tls::Options{.mode = settings_.tls,
                                                                    .identity = owner_->identity_,
                                                                    .offer = tls::Offer::kHttp1,
                                                                    .server_name = name};
            if (roots_) e.tls.roots = roots_->identity();
            e.public_authority = is_public && !name.empty() ? https_authority(name, e.address) : "";
        }
    }

    Discovery* owner_;  // null after removal from config
    config::ClusterSettings settings_;
    std::vector<EndpointAddress> literals_;
    std::list<DnsSource> sources_;
    InstanceRoster roster_;
    std::unique_ptr<uv::IdentityFiles> roots_;  // null without `ca`
    EndpointSet set_;
    // Holds the endpoints from inherit(), until the cluster's own sources find one.
    EndpointSet inherited_;
    bool truncated_ = false;  // endpoint limit warning was logged
};

Discovery::Discovery(uv::Loop& loop, const HealthChecker& health,
                     std::shared_ptr<const tls::Identity> identity, OnChange on_change)
    : loop_(loop),
      health_(health),
      identity_(std::move(identity)),
      on_change_(std::move(on_change)),
      resolver_(std::make_unique<uv::Resolver>(loop.raw())) {
    follow(config::DiscoverKind::kKubernetes, std::bind_front(&Discovery::watch_kubernetes, this));
}

Discovery::~Discovery() {
    close();
}

void Discovery::close() {
    for (auto& [name, cluster] : clusters_)
        cluster->stop();
    clusters_.clear();
    providers_.clear();
    watches_.clear();
    if (resolver_) resolver_->close();
}

Result<void> Discovery::check(const std::vector<config::ClusterSettings>& clusters) const {
    for (const config::ClusterSettings& cluster : clusters) {
        if (!cluster.discover || cluster.discover->kind != config::DiscoverKind::kKubernetes) continue;
        if (const auto api = kubernetes::Api::open(loop_); !api)
            return api.error().with_context("cluster " + cluster.name);
        break;
    }
    return {};
}

void Discovery::configure(const std::vector<config::ClusterSettings>& clusters) {
    configured_ = clusters;
    start_clusters();
}

void Discovery::prepare(const std::vector<config::ClusterSettings>& clusters) {
    for (const auto* const list : {&std::as_const(configured_), &clusters}) {
        for (config::ClusterSettings cluster : *list) {
            cluster.name = prefetch_name(cluster);
            cluster.ca.clear();  // this cluster never connects
            if (!cluster.name.empty()) prepared_.try_emplace(cluster.name, cluster);
        }
    }
    start_clusters();
}

Discovery::Prepared Discovery::prepared() const {
    std::unordered_set<std::string> in_use;
    for (const config::ClusterSettings& cluster : configured_)
        in_use.insert(prefetch_name(cluster));
    Prepared out;
    for (const auto& [name, cluster] : clusters_) {
        if (!prepared_.contains(name) || in_use.contains(name)) continue;
        out.settled &= cluster->settled();
        const std::string why = !cluster->settled() ? "no response in time" : cluster->failure();
        if (!why.empty() || cluster->set()->empty())
            out.warnings.push_back(name.substr(1) + ": " + (why.empty() ? "no endpoint is known" : why));
    }
    return out;
}

void Discovery::forget_prepared() {
    if (prepared_.empty()) return;
    prepared_.clear();
    start_clusters();
}

void Discovery::start_clusters() {
    std::vector<config::ClusterSettings> clusters = configured_;
    for (const auto& [name, cluster] : prepared_)
        clusters.push_back(cluster);
    want_services(clusters);

    std::unordered_map<std::string, std::shared_ptr<Cluster>> next;
    std::vector<std::shared_ptr<Cluster>> fresh;
    for (const auto& settings : clusters) {
        const auto known = clusters_.find(settings.name);
        if (known != clusters_.end() && known->second->same_sources(settings)) {
            known->second->use_tls(settings);
            next[settings.name] = known->second;
            continue;
        }
        fresh.push_back(std::make_shared<Cluster>(*this, settings));
        if (known != clusters_.end()) fresh.back()->inherit(known->second->set());
        // A config version from a rollout starts with the endpoints that prepare() has found, even if there
        // are none. If it inherited the previous version's endpoints instead, a version with a mistyped host
        // or service name would still work during its canary phase, and be committed.
        const auto ahead = clusters_.find(prefetch_name(settings));
        if (ahead != clusters_.end()) fresh.back()->inherit(ahead->second->set());
        next[settings.name] = fresh.back();
    }

    for (const auto& [name, cluster] : clusters_) {
        const auto kept = next.find(name);
        if (kept == next.end() || kept->second != cluster) cluster->stop();
    }
    clusters_ = std::move(next);
    for (const auto& cluster : fresh)
        cluster->start();
}

void Discovery::want_services(const std::vector<config::ClusterSettings>& clusters) {
    for (auto& [kind, provider] : providers_) {
        std::set<std::string> wanted;
        for (const config::ClusterSettings& cluster : clusters) {
            if (!cluster.discover || cluster.discover->kind != kind) continue;
            wanted.insert(cluster.discover->name);
            provider.services.try_emplace(cluster.discover->name);
        }
        std::erase_if(provider.services, [&](const auto& known) { return !wanted.contains(known.first); });
        provider.on_wanted(wanted);
    }
}

void Discovery::watch_kubernetes(const std::set<std::string>& services) {
    std::erase_if(watches_, [&](const auto& watch) { return !services.contains(watch.first); });
    for (const std::string& service : services) {
        if (watches_.contains(service)) continue;
        const auto on_change = [this, service](const std::set<std::string>* addresses,
                                               const std::string& why) {
            if (addresses != nullptr) {
                Instances instances;
                for (const std::string& address : *addresses)
                    instances[address] = true;  // ready
                set_instances(config::DiscoverKind::kKubernetes, service, instances);
            }
            // An empty `why` clears the failure.
            set_failure(config::DiscoverKind::kKubernetes, service, why);
        };
        watches_[service] = std::make_unique<kubernetes::ServiceWatch>(
            loop_, *config::parse_service_port(service), on_change);
    }
}

Discovery::Service* Discovery::find_service(config::DiscoverKind kind, const std::string& name) {
    const auto provider = providers_.find(kind);
    if (provider == providers_.end()) return nullptr;
    const auto it = provider->second.services.find(name);
    return it == provider->second.services.end() ? nullptr : &it->second;
}

void Discovery::set_instances(config::DiscoverKind kind, const std::string& service,
                              const Instances& instances) {
    Service* const known = find_service(kind, service);
    if (known == nullptr) return;
    known->failure.clear();
    known->instances = instances;
    std::erase_if(*known->instances, [](const auto& instance) {
        const Result<config::HostPort> address = config::parse_host_port(instance.first);
        return !address || !is_ip_literal(address->host);
    });
    for (const auto& [name, cluster] : clusters_) {
        if (cluster->service() == known) cluster->refresh_instances();
    }
}

void Discovery::set_failure(config::DiscoverKind kind, const std::string& service, std::string why) {
    if (Service* const known = find_service(kind, service)) known->failure = std::move(why);
}

void Discovery::health_changed(const std::string& cluster) {
    const auto it = clusters_.find(cluster);
    if (it == clusters_.end()) return;
    it->second->refresh_instances();
    it->second->tell_sources_of_health();
}

void Discovery::set_leaders(const std::string& cluster, const std::vector<MemberEndpoint>& leaders) {
    leaders_[cluster] = leaders;
    if (const auto it = clusters_.find(cluster); it != clusters_.end()) it->second->refresh_leaders();
}

std::unordered_map<std::string, EndpointSet> Discovery::endpoints() const {
    std::unordered_map<std::string, EndpointSet> out;
    for (const auto& [name, cluster] : clusters_)
        out[name] = cluster->set();
    return out;
}

bool Discovery::settled(const std::set<std::string>& clusters) const {
    return std::all_of(clusters_.begin(), clusters_.end(), [&](const auto& entry) {
        return !clusters.contains(entry.first) || entry.second->settled();
    });
}

std::vector<Readiness::Dependency> Discovery::dependencies(const std::set<std::string>& clusters) const {
    using State = Readiness::Dependency::State;
    std::vector<Readiness::Dependency> out;
    for (const config::ClusterSettings& cluster : configured_) {
        if (!clusters.contains(cluster.name)) continue;
        const auto running = clusters_.find(cluster.name);
        const Service* const from = running == clusters_.end() ? nullptr : running->second->service();
        // Report only a source that has failed without ever delivering a result. A source that has not
        // responded yet needs no entry, because settled() keeps the sidecar unready.
        if (from == nullptr || from->instances || from->failure.empty()) continue;
        out.push_back({.id = "source " + cluster.name,
                       .state = State::kDown,
                       .problem = "cluster " + cluster.name + " has no endpoints yet: " + from->failure});
    }
    return out;
}

std::string Discovery::failure(const std::string& cluster) const {
    const auto it = clusters_.find(cluster);
    return it == clusters_.end() ? std::string() : it->second->failure();
}

}  // namespace outrider::proxy
