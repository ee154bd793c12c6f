#include "base/uv/resolver.h"

#include <algorithm>
#include <fstream>
#include <memory>
#include <optional>
#include <unordered_map>
#include <unordered_set>
#include <utility>

#include <ares.h>
#include <arpa/inet.h>
#include <netinet/in.h>
#include <sys/time.h>
#include <uv.h>

#include "base/bytes.h"
#include "base/check.h"

namespace outrider::uv {
namespace {

constexpr std::size_t kDottedNameMax = 254;  // with a trailing dot
constexpr std::size_t kLabelMax = 63;

// Returns the contents of /etc/resolv.conf, or nullopt if the file cannot be read. Comparing contents is more
// reliable than comparing modification times, which can miss a change or report one that changes nothing.
std::optional<std::string> read_resolv_conf() {
    constexpr std::size_t kResolvConfBytesMax = 16 * 1024;
    std::ifstream file("/etc/resolv.conf");
    std::string text(kResolvConfBytesMax, '\0');
    file.read(text.data(), kResolvConfBytesMax);
    if (!file.is_open() || file.bad()) return std::nullopt;
    return text.substr(0, static_cast<std::size_t>(file.gcount()));
}

ResolveFailure failure_of(int status) {
    switch (status) {
        case ARES_ENODATA:
        case ARES_ENOTFOUND:
        case ARES_EBADNAME:
            return ResolveFailure::kNotFound;
        case ARES_ETIMEOUT:
            return ResolveFailure::kTimeout;
        case ARES_EBADRESP:
            return ResolveFailure::kMalformed;
        default:
            return ResolveFailure::kServerFailure;
    }
}

ResolveError error_of(const std::string& name, ResolveFailure failure, const char* detail) {
    return {failure, name + ": " + to_string(failure) + " (" + detail + ")"};
}
ResolveError error_of(const std::string& name, int status) {
    return error_of(name, failure_of(status), ares_strerror(status));
}

// Checks the length limits of RFC 1035 section 2.3.4, and leaves it to the DNS server to check the
// characters. The check is done here because c-ares versions report an invalid name differently: 1.34 reports
// a server failure.
bool valid_name(const std::string& name) {
    if (name.empty() || name.size() > kDottedNameMax || name.find('\0') != std::string::npos) return false;
    std::size_t begin = 0;
    while (begin < name.size()) {
        const std::size_t dot = std::min(name.find('.', begin), name.size());
        if (dot == begin || dot - begin > kLabelMax) return false;
        begin = dot + 1;
    }
    return true;
}

Duration ttl_of(int seconds) {
    return std::chrono::seconds(std::max(0, seconds));
}

ResolvedAddresses addresses_of(const ares_addrinfo& info) {
    ResolvedAddresses out{.ips = {}, .ttl = Duration::max()};
    std::unordered_set<std::string> seen;
    for (const int family : {AF_INET, AF_INET6}) {
        for (const ares_addrinfo_node* node = info.nodes; node != nullptr; node = node->ai_next) {
            if (node->ai_family != family) continue;
            const void* address =
                family == AF_INET
                    ? static_cast<const void*>(&reinterpret_cast<const sockaddr_in*>(node->ai_addr)->sin_addr)
                    : static_cast<const void*>(
                          &reinterpret_cast<const sockaddr_in6*>(node->ai_addr)->sin6_addr);
            char text[INET6_ADDRSTRLEN] = {};
            if (inet_ntop(family, address, text, sizeof text) == nullptr) continue;
            out.ttl = std::min(out.ttl, ttl_of(node->ai_ttl));
            if (seen.insert(text).second) out.ips.emplace_back(text);
        }
    }
    for (const ares_addrinfo_cname* cname = info.cnames; cname != nullptr; cname = cname->next) {
        out.ttl = std::min(out.ttl, ttl_of(cname->ttl));
    }
    return out;
}

}  // namespace

const char* to_string(ResolveFailure failure) {
    switch (failure) {
        case ResolveFailure::kNotFound:
            return "not found";
        case ResolveFailure::kTimeout:
            return "timeout";
        case ResolveFailure::kServerFailure:
            return "server failure";
        case ResolveFailure::kMalformed:
            return "malformed response";
    }
    return "unknown";
}

// There are two c-ares channels: one for /etc/hosts and one for DNS. A single channel would not reveal the
// source of a result, and only DNS results carry a TTL.
//
// Results are queued, and delivered after c-ares has returned. A user's callback may destroy the resolver,
// but c-ares must not be destroyed inside its own callbacks.
class Resolver::Impl {
  public:
    Impl(uv_loop_t* loop, const ResolverOptions& options) : loop_(loop), options_(options) {
        static const int library = ares_library_init(ARES_LIB_INIT_ALL);
        for (uv_timer_t* const timer : {&delivery_timer_, &query_deadline_}) {
            require(uv_timer_init(loop, timer) == 0, "a libuv timer initialises");
            timer->data = this;
            ++open_timers_;
        }
        init_status_ = library;
        // c-ares calls the hosts file "f", and DNS "b".
        if (init_status_ == ARES_SUCCESS) init_status_ = open_channel(&hosts_, "f", options_);
        if (init_status_ == ARES_SUCCESS) init_status_ = open_channel(&dns_, "b", options_);
    }

    void close() {
        closing_ = true;
        // Cancels every query; their callbacks see closing_ and only free the request.
        if (hosts_ != nullptr) ares_destroy(hosts_);
        if (dns_ != nullptr) ares_destroy(dns_);
        results_.clear();
        require(polls_.empty(), "c-ares gives its sockets back when it is destroyed");
        for (uv_timer_t* const timer : {&delivery_timer_, &query_deadline_})
            uv_close(reinterpret_cast<uv_handle_t*>(timer), on_timer_closed);
    }

    void resolve_addresses(std::string name, std::function<void(Resolution)> callback) {
        if (const auto refused = refusal(name)) {
            deliver_later([callback = std::move(callback), error = *refused] { callback(error); });
            return;
        }

        reload_resolv_conf();
        ++lookups_in_flight_;
        auto* lookup = new Lookup{this, std::move(name), std::move(callback)};
        const ares_addrinfo_hints hints = address_hints();
        ares_getaddrinfo(hosts_, lookup->name.c_str(), nullptr, &hints, on_hosts, lookup);
        arm_query_deadline();
    }

  private:
    struct Lookup {
        Impl* impl;
        std::string name;
        std::function<void(Resolution)> callback;
        bool restarted = false;
    };

    // Polls one socket of c-ares. The object is freed when libuv has closed its handle.
    struct Poll {
        uv_poll_t handle;
        Impl* impl;
        ares_socket_t socket;
    };

    int open_channel(ares_channel* channel, const char* lookups, const ResolverOptions& options) {
        ares_options settings{};
        int mask = ARES_OPT_SOCK_STATE_CB | ARES_OPT_TIMEOUTMS | ARES_OPT_TRIES | ARES_OPT_LOOKUPS;
        settings.sock_state_cb = on_socket_state;
        settings.sock_state_cb_data = this;
        settings.timeout = static_cast<int>(std::clamp<std::int64_t>(millis_of(options.timeout), 1, 60'000));
        settings.tries = std::clamp(options.tries, 1, 10);
        std::string order = lookups;
        settings.lookups = order.data();
        if (!options.search_domains) {
            settings.flags = ARES_FLAG_NOSEARCH;
            mask |= ARES_OPT_FLAGS;
            // In c-ares 1.18, ares_getaddrinfo() ignores the flag. An empty search list has the same effect.
            mask |= ARES_OPT_DOMAINS;
        }
#ifdef ARES_OPT_QUERY_CACHE
        // Disable c-ares's query cache. It is on by default in versions that have it, and could return
        // results whose TTL we consider expired.
        settings.qcache_max_ttl = 0;
        mask |= ARES_OPT_QUERY_CACHE;
#endif
        int status = ares_init_options(channel, &settings, mask);
        if (status != ARES_SUCCESS) {
            *channel = nullptr;
            return status;
        }
        const std::string servers = joined(options.servers, ",");
        if (!servers.empty()) status = ares_set_servers_ports_csv(*channel, servers.c_str());
        return status;
    }

    // c-ares reads resolv.conf only when a channel opens, so a changed file needs a new channel. If the file
    // is unreadable, for example because the process is out of file descriptors, the old settings stay.
    // Never call this from a c-ares callback.
    void reload_resolv_conf() {
        std::optional<std::string> text = read_resolv_conf();
        if (!text || text == resolv_conf_) return;

        ares_channel channel = nullptr;
        if (open_channel(&channel, "b", options_) == ARES_SUCCESS) {
            resolv_conf_ = std::move(text);
            std::swap(dns_, channel);
        }
        // on_dns() moves the queries of the old channel to the new one.
        if (channel != nullptr) ares_destroy(channel);
    }

    static ares_addrinfo_hints address_hints() {
        ares_addrinfo_hints hints{};
        hints.ai_family = AF_UNSPEC;
        // Sorting by RFC 6724 opens a socket to each address; balancers do not need it.
        hints.ai_flags = ARES_AI_NOSORT;
        return hints;
    }

    // Returns why a lookup cannot start, or nullopt if it can.
    std::optional<ResolveError> refusal(const std::string& name) const {
        if (init_status_ != ARES_SUCCESS) {
            return error_of(name, ResolveFailure::kServerFailure, ares_strerror(init_status_));
        }
        if (!valid_name(name)) {
            return error_of(name, ResolveFailure::kNotFound, "not a valid name");
        }
        if (lookups_in_flight_ >= options_.lookups_max) {
            return error_of(name, ResolveFailure::kServerFailure, "too many lookups in flight");
        }
        return std::nullopt;
    }

    static void on_hosts(void* data, int status, int /*timeouts*/, ares_addrinfo* info) {
        auto* lookup = static_cast<Lookup*>(data);
        if (status == ARES_SUCCESS || lookup->impl->closing_) {
            finish_addresses(lookup, status, info, kHostsTtl);
            return;
        }
        if (is_localhost(lookup->name)) {
            const std::unique_ptr<Lookup> owned(lookup);
            finish(*owned, ResolvedAddresses{{"127.0.0.1"}, kHostsTtl});
            return;
        }
        query_dns(lookup);
    }

    static void query_dns(Lookup* lookup) {
        const ares_addrinfo_hints hints = address_hints();
        ares_getaddrinfo(lookup->impl->dns_, lookup->name.c_str(), nullptr, &hints, on_dns, lookup);
    }

    // These names are never sent to a server (RFC 6761 section 6.3). Minimal container images omit them from
    // /etc/hosts.
    static bool is_localhost(std::string_view name) {
        if (!name.empty() && name.back() == '.') name.remove_suffix(1);
        constexpr std::string_view kLocalhost = "localhost";
        const std::size_t at =
            name.size() < kLocalhost.size() ? name.size() : name.size() - kLocalhost.size();
        return iequals(name.substr(at), kLocalhost) && (at == 0 || name[at - 1] == '.');
    }

    static void on_dns(void* data, int status, int /*timeouts*/, ares_addrinfo* info) {
        auto* lookup = static_cast<Lookup*>(data);
        if (status == ARES_EDESTRUCTION && !lookup->impl->closing_ && !lookup->restarted) {
            lookup->restarted = true;
            query_dns(lookup);
            return;
        }
        finish_addresses(lookup, status, info, std::nullopt);
    }

    static void finish_addresses(Lookup* raw, int status, ares_addrinfo* info,
                                 std::optional<Duration> fixed_ttl) {
        const std::unique_ptr<Lookup> lookup(raw);
        const std::unique_ptr<ares_addrinfo, decltype(&ares_freeaddrinfo)> owned(info, ares_freeaddrinfo);
        if (status != ARES_SUCCESS || info == nullptr) {
            finish(*lookup, error_of(lookup->name, status));
            return;
        }
        ResolvedAddresses addresses = addresses_of(*info);
        if (addresses.ips.empty()) {
            finish(*lookup, error_of(lookup->name, ARES_ENODATA));
            return;
        }
        addresses.ttl = fixed_ttl.value_or(addresses.ttl);
        finish(*lookup, std::move(addresses));
    }

    static void finish(Lookup& lookup, Resolution result) {
        Impl* impl = lookup.impl;
        --impl->lookups_in_flight_;
        if (impl->closing_) return;
        impl->deliver_later([callback = std::move(lookup.callback), result = std::move(result)]() mutable {
            callback(std::move(result));
        });
    }

    void deliver_later(std::function<void()> result) {
        results_.push_back(std::move(result));
        uv_timer_start(&delivery_timer_, on_delivery_due, 0, 0);
    }

    void deliver() {
        uv_timer_stop(&delivery_timer_);
        std::vector<std::function<void()>> ready;
        ready.swap(results_);
        for (std::function<void()>& result : ready) {
            result();
            // The callback may have closed or destroyed the Resolver. Reading closing_ is still safe, because
            // this Impl lives until libuv's next turn.
            if (closing_) return;
        }
    }

    void process(ares_socket_t readable, ares_socket_t writable) {
        ares_process_fd(dns_, readable, writable);
        deliver();
        if (!closing_) arm_query_deadline();
    }

    void arm_query_deadline() {
        timeval storage{};
        const timeval* wait = ares_timeout(dns_, nullptr, &storage);
        if (wait == nullptr) {
            uv_timer_stop(&query_deadline_);
            return;
        }
        // The delay is rounded up, because c-ares would do nothing before its deadline.
        const auto ms = static_cast<std::uint64_t>(wait->tv_sec) * 1000 +
                        static_cast<std::uint64_t>(wait->tv_usec) / 1000 + 1;
        uv_timer_start(&query_deadline_, on_query_deadline, ms, 0);
    }

    static void on_delivery_due(uv_timer_t* timer) { static_cast<Impl*>(timer->data)->deliver(); }

    static void on_query_deadline(uv_timer_t* timer) {
        auto* impl = static_cast<Impl*>(timer->data);
        // The query may have timed out because the name server was replaced.
        impl->reload_resolv_conf();
        impl->process(ARES_SOCKET_BAD, ARES_SOCKET_BAD);
    }

    static void on_timer_closed(uv_handle_t* timer) {
        auto* impl = static_cast<Impl*>(timer->data);
        --impl->open_timers_;
        if (impl->open_timers_ == 0) delete impl;
    }

    static void on_poll(uv_poll_t* handle, int status, int events) {
        const auto* poll = static_cast<const Poll*>(handle->data);
        // After a poll error, report the socket as both readable and writable, so that c-ares finds the
        // error.
        const bool failed = status < 0;
        const ares_socket_t socket = poll->socket;
        poll->impl->process((failed || (events & UV_READABLE) != 0) ? socket : ARES_SOCKET_BAD,
                            (failed || (events & UV_WRITABLE) != 0) ? socket : ARES_SOCKET_BAD);
    }

    // c-ares reports which events it needs on a socket. If it needs none, it is about to close the socket.
    static void on_socket_state(void* data, ares_socket_t socket, int readable, int writable) {
        auto* impl = static_cast<Impl*>(data);
        auto found = impl->polls_.find(socket);
        if (readable == 0 && writable == 0) {
            if (found == impl->polls_.end()) return;
            Poll* poll = found->second;
            impl->polls_.erase(found);
            // The socket must leave epoll before its descriptor's number can be reused.
            uv_poll_stop(&poll->handle);
            uv_close(reinterpret_cast<uv_handle_t*>(&poll->handle),
                     [](uv_handle_t* handle) { delete static_cast<Poll*>(handle->data); });
            return;
        }
        if (found == impl->polls_.end()) {
            auto poll = std::make_unique<Poll>(Poll{.handle = {}, .impl = impl, .socket = socket});
            // If the socket cannot be polled, let the query time out. The caller then gets that error.
            if (uv_poll_init(impl->loop_, &poll->handle, socket) != 0) return;
            poll->handle.data = poll.get();
            found = impl->polls_.emplace(socket, poll.release()).first;
        }
        const int events = (readable != 0 ? UV_READABLE : 0) | (writable != 0 ? UV_WRITABLE : 0);
        uv_poll_start(&found->second->handle, events, on_poll);
    }

    uv_loop_t* loop_;

    // Delivers queued results, so that no callback runs inside resolve_addresses().
    uv_timer_t delivery_timer_{};

    // Fires when c-ares must retry a query, or give it up.
    uv_timer_t query_deadline_{};

    int open_timers_ = 0;
    const ResolverOptions options_;

    // The contents of /etc/resolv.conf just before dns_ was opened.
    std::optional<std::string> resolv_conf_ = read_resolv_conf();

    std::size_t lookups_in_flight_ = 0;
    int init_status_ = ARES_SUCCESS;  // errors fail every lookup
    ares_channel hosts_ = nullptr;
    ares_channel dns_ = nullptr;
    std::unordered_map<ares_socket_t, Poll*> polls_;
    std::vector<std::function<void()>> results_;
    bool closing_ = false;
};

Resolver::Resolver(uv_loop_s* loop, const ResolverOptions& options) : impl_(new Impl(loop, options)) {}

Resolver::~Resolver() {
    close();
}

void Resolver::close() {
    if (impl_ == nullptr) return;
    std::exchange(impl_, nullptr)->close();
}

void Resolver::resolve_addresses(std::string name, std::function<void(Resolution)> callback) {
    if (impl_ != nullptr) impl_->resolve_addresses(std::move(name), std::move(callback));
}

}  // namespace outrider::uv
