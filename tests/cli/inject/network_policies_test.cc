// Tests that `outrider inject` admits the same clients to the sidecar as to the service, and no others.
#include "tests/cli/inject/injection.h"

namespace outrider::cli::injection {
namespace {

const std::string kSidecars = "podSelector: { matchLabels: { app: shop, outrider/sidecar: 'true' } }";

std::string with_policy(const std::string& spec, const std::string& space = "prod") {
    return replaced(shop(), "name: shop }", "name: shop, namespace: prod }") +
           "---\nkind: NetworkPolicy\nmetadata: { name: p, namespace: " + space + " }\nspec: { " + spec +
           " }\n";
}

Json policy_of(const Output& out, std::size_t index = 0) {
    return at(out.object("NetworkPolicy", index), "spec");
}

TEST(InjectPolicies, APolicyOfTheWorkloadAloneGetsTheSidecarsPort) {
    const std::string others = "{ ports: [{ port: 9000 }] }, { ports: [{ port: 1, endPort: 9000 }] }]";
    const Output out(with_policy(
        "podSelector: { matchLabels: { app: shop } }, ingress: [{ ports: [{ port: 8000 }] }, " + others));
    EXPECT_VALUE(policy_of(out)["ingress"], "[{ ports: [{ port: 8000 }, { port: 8080 }] }, " + others);
    EXPECT_TRUE(policy_of(out, 1).is_null());
}

TEST(InjectPolicies, ARuleWithThePortsNameGetsTheSidecarsNumberToo) {
    const Output out(
        with_policy("podSelector: { matchLabels: { app: shop } }, ingress: [{ ports: [{ port: web }] }], "
                    "egress: [{ ports: [{ port: web }] }]"));
    EXPECT_VALUE(policy_of(out)["ingress"], "[{ ports: [{ port: web }, { port: 8080 }] }]");
    EXPECT_VALUE(policy_of(out)["egress"][1]["ports"], "[{ port: 8080 }]");
}

TEST(InjectPolicies, ASharedPolicyOpensNoPortOfOtherPods) {
    const std::string spec =
        "podSelector: { matchExpressions: [{ key: app, operator: In, values: [shop, mail] }] }, ingress: [{ "
        "from: [{ podSelector: {} }], ports: [{ port: 8000 }] }]";
    const Output out(with_policy(spec));
    EXPECT_PART(out.text, spec);
    EXPECT_VALUE(
        policy_of(out, 1),
        kSidecars +
            "\npolicyTypes: [Ingress]\ningress: [{ from: [{ podSelector: {} }], ports: [{ port: 8080 }] }]");
    EXPECT_TRUE(policy_of(Output(with_policy(replaced(spec, "In,", "NotIn,"))), 1).is_null());
    EXPECT_TRUE(policy_of(Output(with_policy(spec, "other")), 1).is_null());
}

TEST(InjectPolicies, ClientsOfAHeadlessServiceKeepTheApplicationsPort) {
    const Output out(with_policy("ingress: [{ ports: [{ port: web }] }]") +
                     service("{ port: 8000 }", "peers") + "  clusterIP: None\n");
    EXPECT_VALUE(policy_of(out, 1)["ingress"], "[{ ports: [{ port: 8080 }, { port: 8000 }] }]");
}

TEST(InjectPolicies, CallersMayReachTheSidecarsAlone) {
    const auto caller = [](const std::string& peer, const std::string& space = "prod") {
        return with_policy("podSelector: { matchLabels: { app: web } }, egress: [{ to: [" + peer +
                               "], ports: [{ port: 8000 }] }]",
                           space);
    };
    const auto added = [](const std::string& text) -> Json { return policy_of(Output(text))["egress"][1]; };
    EXPECT_VALUE(added(caller("{ podSelector: {} }")),
                 "to: [{ " + kSidecars + " }]\nports: [{ port: 8080 }]");
    for (const char* peer : {"", "{ namespaceSelector: {} }"})
        EXPECT_VALUE(added(caller(peer, "other"))["to"], "[{ namespaceSelector: {}, " + kSidecars + " }]");
    for (const std::string& text :
         {caller("{ podSelector: {} }", "other"), caller("{ podSelector: { matchLabels: { app: mail } } }"),
          caller("{ ipBlock: { cidr: 192.0.2.0/24 } }")})
        EXPECT_TRUE(added(text).is_null()) << text;
    EXPECT_PART(refusal(caller("{ ipBlock: { cidr: 10.0.0.0/8 } }")), "select the workload by labels");
}

TEST(InjectPolicies, SidecarAvoidsAPortOpenToUntrustedClients) {
    for (const std::string direction : {"ingress", "egress"}) {
        const std::string text = with_policy(direction + ": [{ ports: [{ port: 8080, endPort: 8090 }] }]");
        EXPECT_EQ(Output(text).variable("OUTRIDER_PORT")["value"], "8091");
        EXPECT_PART(refusal(replaced(text, "8090", "65535")), "may not reach your service");
    }
}

TEST(InjectPolicies, IsolatedSidecarsReachEachOtherAndNeedRulesForTheirOwnCalls) {
    const std::string closed = with_policy("policyTypes: [Ingress, Egress]");
    EXPECT_TRUE(policy_of(Output(closed), 1).is_null());
    EXPECT_PART(refusal(closed, {.leader = true}), "reach the API server");
    EXPECT_PART(refusal(closed, {.keys_secret = "keys"}), "reach the key store");
    const std::string rule = ": [{ " + kSidecars + " }], ports: [{ port: 8080 }] }]";
    for (const std::string& text : {annotated(closed, "outrider/network-policies: checked"),
                                    with_policy("egress: [{ ports: [{ port: 6443 }, { port: 6379 }] }]")}) {
        const Json added = policy_of(Output(text, {.keys_secret = "keys", .leader = true}), 1);
        EXPECT_VALUE(added["ingress"], "[{ from" + rule);
        EXPECT_VALUE(added["egress"], "[{ to" + rule);
    }
}

}  // namespace
}  // namespace outrider::cli::injection
