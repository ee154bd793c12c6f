#include "proxy/discovery/dns_source.h"

#include <algorithm>
#include <utility>

#include "base/log.h"
#include "base/uv/acceptor.h"
#include "config/text/syntax.h"

namespace outrider::proxy {

DnsSource::DnsSource(uv::Loop& loop, uv::Resolver& resolver, std::string cluster, std::string name,
                     std::uint16_t port, std::function<void(bool)> on_result)
    : loop_(loop),
      resolver_(resolver),
      cluster_(std::move(cluster)),
      name_(std::move(name)),
      port_(port),
      on_result_(std::move(on_result)),
      random_(uv::random_seed()) {
    resolve();
}

void DnsSource::set_unhealthy(const std::set<std::string>& unhealthy) {
    if (!in_flight_) loop_.schedule(*this, std::max(Duration(0), refresh_.next(unhealthy) - loop_.now()));
}

void DnsSource::resolve() {
    in_flight_ = true;
    resolver_.resolve_addresses(name_,
                                lookups_.wrap([this](const auto& resolution) { on_resolution(resolution); }));
}

void DnsSource::on_resolution(const uv::Resolution& resolution) {
    const Instant now = loop_.now();
    in_flight_ = false;
    attempted_ = true;
    policy::DnsRefresh::Step step;
    if (const auto* const records = std::get_if<uv::ResolvedAddresses>(&resolution)) {
        if (!failure_.empty()) log_info("cluster {}: {} is resolved again", cluster_, name_);
        failure_.clear();
        std::vector<std::string> ids;
        for (const std::string& ip : records->ips)
            ids.push_back(config::to_string(config::HostPort{ip, port_}));
        step = refresh_.on_resolved(now, std::move(ids), records->ttl, random_);
    } else {
        const std::string& error = std::get<uv::ResolveError>(resolution).message;
        if (failure_.empty()) log_warning("cluster {}: {}", cluster_, error);
        failure_ = error;
        step = refresh_.on_failure(now, random_);
    }
    loop_.schedule(*this, step.next - now);
    on_result_(step.changed);
}

}  // namespace outrider::proxy
