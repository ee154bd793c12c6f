// Simulates consensus, with only key-value clients as the workload. See runner.h for the arguments.
#include "tests/sim/key_space.h"
#include "tests/sim/runner.h"

namespace outrider::sim {

Summary simulate_consensus(std::uint64_t seed, bool calm, bool trace) {
    Random random(seed);
    const Profile profile = calm ? Profile::calm() : Profile::drawn(random);
    KeySpace space(profile);
    return Cluster(seed, profile, space, trace).run();
}

}  // namespace outrider::sim

int main(int argc, char** argv) {
    return outrider::sim::run(argc, argv, {"sim_raft", outrider::sim::simulate_consensus});
}
