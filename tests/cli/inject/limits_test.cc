// Tests the limits on a manifest, and that a workload's neighbors are found without a scan of the input.
#include <fmt/format.h>

#include "cli/inject/manifest_index.h"
#include "tests/base/resource_cap.h"
#include "tests/cli/inject/injection.h"

namespace outrider::cli::injection::limits_test {
namespace {

std::string flow_map(std::size_t keys, const std::string& prefix = "k") {
    std::string out = "{";
    for (std::size_t i = 0; i < keys; ++i)
        out += fmt::format("{}{}: 1,", prefix, i);
    return out + "}";
}

TEST(InjectAtScale, InputPastALimitIsRefusedCheaply) {
    std::string maps;
    for (int i = 0; i < 15; ++i)
        maps += flow_map(4000, fmt::format("k{}_", i)) + ",";
    std::string tags;
    for (int i = 0; i < 100'000; ++i)
        tags += fmt::format("%TAG !t{}! a\n", i);

    const ResourceCap cap(128);
    EXPECT_PART(refusal("<<: [" + maps + "]"), "more than 5000 keys");
    EXPECT_PART(refusal(repeated("x: 1\n", 5001)), "more than 5000 keys");
    EXPECT_PART(refusal(tags + "---\na: 1\n"), "more than 1000 %TAG");
    EXPECT_PART(refusal(repeated("---\n", 200'000)), "too many values");
    EXPECT_PART(refusal(std::string(100'000, '[')), "more than 100 levels");
    EXPECT_PART(refusal(std::string((4 << 20) + 1, ' ')), "larger than 4 MiB");
}

TEST(InjectLimits, AMapIsReadInLinearTime) {
    expect_linear_time(5000, [](std::size_t keys) {
        const std::string text = flow_map(keys);
        const auto began = cpu_time();
        EXPECT_EQ(yaml(text).size(), keys);
        return cpu_time() - began;
    });
}

// Holds an input, and lists the names of what its index finds.
struct Indexed {
    explicit Indexed(const std::string& text) : objects(yaml(text)) {
        for (const Json& object : objects)
            all.push_back({.given = &object, .wanted = object});
    }
    std::string selecting(const std::string& space, const char* kind, const std::string& labels) {
        std::string names;
        const Json object = {{"metadata", {{"namespace", space}}}};
        for (const Manifest* found : ManifestIndex(all).selecting(object, kind, yaml(labels)))
            names += name_of(*found->given);
        return names;
    }
    std::string egress_to(const std::string& space, const std::string& labels, int port) {
        std::string names;
        const Json object = {{"metadata", {{"namespace", space}}}};
        const auto matters = [](const Json&) { return true; };
        for (const EgressPeer& to :
             ManifestIndex(all).egress_to(object, yaml(labels), Json::array({port}), matters))
            names += name_of(*to.policy->given);
        return names;
    }

    const Json objects;
    std::vector<Manifest> all;
};

TEST(ManifestIndex, ASharedLabelOrAnotherNamespaceMakesNoCandidate) {
    Indexed input(R"([
        {kind: Service, metadata: {name: a, namespace: one}, spec: {selector: {env: prod, app: a}}},
        {kind: Service, metadata: {name: b, namespace: one}, spec: {selector: {env: prod, app: b}}},
        {kind: Service, metadata: {name: c, namespace: two}, spec: {selector: {env: prod, app: a}}},
        {kind: Service, metadata: {name: d}, spec: {selector: {app: a, env: prod}}},
        {kind: Service, metadata: {name: e}, spec: {}}])");
    EXPECT_EQ(input.selecting("one", "Service", "{env: prod, app: a}"), "ad");
    EXPECT_EQ(input.selecting("", "Service", "{env: prod, app: a}"), "acd");
    EXPECT_EQ(input.selecting("one", "Service", "{env: prod}"), "");
}

TEST(ManifestIndex, APolicyIsFoundFromThePodsThatItsEgressLeadsTo) {
    const auto policy = [](const char* name, const char* peer) {
        return fmt::format(
            "{{kind: NetworkPolicy, metadata: {{name: {}, namespace: one}}, spec: "
            "{{podSelector: {{matchLabels: {{app: caller}}}}, egress: [{{ports: [{{port: 80}}], to: "
            "[{}]}}]}}}},",
            name, peer);
    };
    Indexed input("[" + policy("a", "{podSelector: {matchLabels: {app: shop}}}") +
                  policy("b", "{podSelector: {matchLabels: {app: shop}}, namespaceSelector: {}}") +
                  policy("c", "{podSelector: {matchLabels: {app: dns}}}") +
                  policy("d", "{ipBlock: {cidr: 10.0.0.0/8}}") + policy("e", "") + "]");
    EXPECT_EQ(input.egress_to("one", "{app: shop}", 80), "abde");
    EXPECT_EQ(input.egress_to("two", "{app: shop}", 80), "bde");
    EXPECT_EQ(input.egress_to("one", "{app: shop}", 81), "ab");
    EXPECT_EQ(input.selecting("one", "NetworkPolicy", "{app: caller}"), "abcde");

    Indexed with_null("[" + policy("a", "{ipBlock: null, podSelector: {matchLabels: {app: shop}}}") + "]");
    EXPECT_EQ(with_null.egress_to("one", "{app: shop}", 80), "a");
}

// Each workload adds `each` to the end of the input, after one `head`. NAME stands for the workload's name.
void expect_constant_cost_per_workload(const std::string& head, const std::string& each) {
    const auto cost_of_each = [&](int count) {
        std::string workloads;
        std::string policies = head;
        for (int i = 0; i < count; ++i) {
            workloads += "---\n" + replaced(shop(), "shop", fmt::format("shop{}", i));
            policies += replaced(each + "\n# NAME\n", "NAME", fmt::format("shop{}", i));
        }
        const auto began = cpu_time();
        EXPECT_EQ(refusal(workloads + policies), "no refusal");
        return (cpu_time() - began).count() / count;
    };
    // A scan of the policies for each workload gives a ratio above 5.
    EXPECT_LT(cost_of_each(800) / cost_of_each(40), 3) << head << each;
}

std::string policy_for(const std::string& name, const std::string& selector) {
    return "---\napiVersion: networking.k8s.io/v1\nkind: NetworkPolicy\nmetadata: {name: " + name +
           "}\nspec:\n  podSelector: " + selector + "\n  policyTypes: [Egress]\n  egress:\n";
}

TEST(InjectAtScale, TheCostOfAWorkloadDoesNotDependOnTheNumberOfPolicies) {
    const std::string own =
        policy_for("NAME", "{matchExpressions: [{key: app, operator: In, values: [NAME]}]}");
    for (const char* rule :
         {"{ports: [{port: 53}]}", "{ports: [{port: 1024, endPort: 65535}]}",
          "{ports: [{port: 8000}], to: [{ipBlock: {cidr: 0.0.0.0/0, except: [10.0.0.0/8]}}]}"})
        expect_constant_cost_per_workload("", own + "  - " + rule);
}

TEST(InjectAtScale, TheCostOfAWorkloadDoesNotDependOnTheSizeOfASharedPolicy) {
    const std::string shared = policy_for("all", "{}");
    const std::string peer = "{podSelector: {matchLabels: {app: NAME}}}";
    expect_constant_cost_per_workload(shared, "  - {ports: [{port: 8000}], to: [" + peer + "]}");
    expect_constant_cost_per_workload(shared + "  - ports: [{port: 8000}]\n    to:\n", "    - " + peer);
    expect_constant_cost_per_workload(shared + "  - ports: [{port: 8000}]\n", "");
}

}  // namespace
}  // namespace outrider::cli::injection::limits_test
