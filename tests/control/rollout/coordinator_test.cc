// The simulation (tests/sim/sim_rollout.cc) checks that rollouts do no harm, but it tolerates a rollout that
// aborts without a good reason.
#include "control/rollout/coordinator.h"

#include <gtest/gtest.h>

namespace outrider::rollout::coordinator_test {
namespace {

TEST(Coordinator, RecognizesItsOwnLateProposal) {
    Plan plan;
    plan.keys = {"outrider/", "ledger"};
    plan.text = "routes";
    Instant now{100s};
    Coordinator coordinator(plan, {7}, 1, now);
    TxnResult stored{{2},
                     {{plan.keys.registry() + "a",
                       {2},
                       {2},
                       1,
                       encode(Registration{.process = "p", .address = "a:1", .ready = true}),
                       {9}}}};
    const auto serve_next_request = [&] {
        ASSERT_TRUE(coordinator.poll(now += 1s));
        coordinator.on_response(now, stored);
    };

    serve_next_request();
    const store::TxnRequest proposal = coordinator.poll(now += 1s).value();
    coordinator.on_failure(now, "no response in time");
    serve_next_request();  // this read overtakes the proposal
    stored.revision = {3};
    for (const store::Op& op : proposal.success) {
        const auto& written = std::get<store::PutRequest>(op.request);
        stored.keys.push_back({written.key, {3}, {3}, 1, written.value, written.lease});
    }
    serve_next_request();
    serve_next_request();

    EXPECT_FALSE(coordinator.outcome());
    EXPECT_EQ(coordinator.version().number, 1u);
}

}  // namespace
}  // namespace outrider::rollout::coordinator_test
