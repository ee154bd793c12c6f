// The consistent-hashing balancers. balancer.h describes them, and make_balancer() creates them.
#pragma once

#include <memory>
#include <vector>

#include "filters/routing/balancer.h"

namespace outrider::policy {

std::unique_ptr<Balancer> make_ring_hash(const std::vector<BalancerEndpoint>& endpoints);
std::unique_ptr<Balancer> make_maglev(const std::vector<BalancerEndpoint>& endpoints);

}  // namespace outrider::policy
