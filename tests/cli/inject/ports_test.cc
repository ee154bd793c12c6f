// Tests how `outrider inject` finds the service's port, and how it changes Kubernetes Services.
#include "tests/cli/inject/injection.h"

namespace outrider::cli::injection {
namespace {

int upstream_port(const std::string& text) {
    return Output(text, {.is_new = true}).settings.clusters.at(0).endpoints.at(0).port;
}

std::string with_upstream(const std::string& text, const std::string& address) {
    return annotated(text, "outrider/upstream: '" + address + "'");
}

TEST(InjectPorts, FindsTheApplicationAmongSeveralPorts) {
    const std::string ports =
        "ports: [{ name: metrics, containerPort: 1 }, { containerPort: 2, protocol: UDP },\n"
        "  { name: https, containerPort: 3 }, { containerPort: 4 }, { name: http, containerPort: 5 }]";
    EXPECT_EQ(upstream_port(deployment(ports)), 5);
    EXPECT_EQ(upstream_port(deployment(ports) + service("{ port: 1 }, { port: 4 }")), 4);
    EXPECT_TRUE(Output(deployment(ports)).says("forwards to your service's port 5"));
    EXPECT_EQ(upstream_port(with_upstream(deployment(ports), "127.0.0.1:4")), 4);
}

TEST(InjectPorts, FindsAPortThatNoContainerDeclares) {
    EXPECT_EQ(upstream_port(deployment("") + service("{ port: 80, targetPort: 8080 }")), 8080);
    EXPECT_EQ(upstream_port(deployment("readinessProbe: { tcpSocket: { port: 81 } }")), 81);
}

TEST(InjectPorts, AWorkerOrABrokerWithSeveralPortsStaysUnchanged) {
    const std::string broker = "ports: [{ containerPort: 5672 }, { name: dist, containerPort: 25672 }]";
    for (const std::string& text :
         {deployment(broker) + service("{ port: 25672 }"),
          deployment("ports: [{ name: smtp, containerPort: 1025 }]"),
          deployment("ports: [{ name: metrics, containerPort: 9090 }]"),
          deployment("") + replaced(service("{ port: 80 }"), "app: shop", "app: other")})
        EXPECT_EQ(Output(text).text, text);
    EXPECT_EQ(upstream_port(deployment("") + service("{ port: 80, targetPort: outrider }")), 3000);
    EXPECT_EQ(upstream_port(deployment() + "        - { name: cache, ports: [{ containerPort: 6379 }] }\n"),
              8000);
    EXPECT_EQ(
        upstream_port(deployment("ports: [{ containerPort: 80 }, { name: metrics, containerPort: 9092 }]")),
        80);
}

TEST(InjectPorts, TheNameOfAServicesPortShowsTheProtocol) {
    EXPECT_EQ(upstream_port(deployment("ports: [{ containerPort: 1025 }, { containerPort: 8025 }]") +
                            service("{ name: mail, port: 1025 }, { name: http, port: 8025 }")),
              8025);
    const std::string https = "{ name: https, port: 443, targetPort: 8000 }";
    EXPECT_NE(refusal(deployment() + service(https)).find("appears to use TLS"), std::string::npos);
    EXPECT_EQ(upstream_port(deployment() + service(https + ", { name: http, port: 8000 }")), 8000);
    EXPECT_EQ(Output(deployment(kNamedPort) + service("{ name: http2, port: 8000 }"))
                  .settings.clusters.at(0)
                  .protocol,
              config::Protocol::kHttp2);
}

TEST(InjectPorts, SidecarPortsNeverCollide) {
    const Output out(deployment("ports: [{ containerPort: 8080 }, { name: metrics, containerPort: 9902 }]\n"
                                "livenessProbe: { httpGet: { port: 9901 } }",
                                "initContainers: [{ name: mesh, ports: [{ containerPort: 8081 }] }]") +
                         service("{ port: 8080 }, { port: 8082 }"),
                     {.exec = true, .is_new = true});
    EXPECT_VALUE(out.sidecar()["ports"],
                 "[{ name: http, containerPort: 8083 }, { name: outrider-status, containerPort: 9903 }]");
    EXPECT_EQ(out.variable("OUTRIDER_PORT")["value"], "8083");
    EXPECT_EQ(out.settings.listeners.at(0).listen.port, 8083);
    EXPECT_EQ(out.settings.admin.status_listen->port, 9903);
    EXPECT_EQ(out.settings.admin.listen.port, 9904);
}

TEST(InjectPorts, TlsIsRefusedAndH2cIsKept) {
    for (const char* container :
         {"ports: [{ containerPort: 443 }]", "readinessProbe: { httpGet: { port: 81, scheme: HTTPS } }"})
        EXPECT_NE(refusal(deployment(container)).find("appears to use TLS"), std::string::npos);
    EXPECT_EQ(upstream_port(with_upstream(deployment("ports: [{ containerPort: 443 }]"), "localhost:443")),
              443);
    const Output h2c(deployment(kNamedPort) + service("{ port: 8000, appProtocol: kubernetes.io/h2c }"));
    EXPECT_EQ(h2c.settings.clusters.at(0).protocol, config::Protocol::kHttp2);
}

TEST(InjectPorts, FollowsServicesProbesAndAppProtocol) {
    const std::string two = "ports: [{ containerPort: 7000 }, { containerPort: 7001 }]";
    for (const std::string& text :
         {deployment(two + "\nlivenessProbe: { httpGet: { port: 7001 } }"),
          deployment(two) + service("{ name: a, port: 7000 }, { name: b, port: 7001, appProtocol: HTTP }"),
          deployment(two) +
              service("{ name: api, port: 7000, appProtocol: thrift }, { name: b, port: 7001 }"),
          deployment(two) + service("{ name: metrics, port: 7000 }, { name: b, port: 7001 }"),
          deployment(two + "\nreadinessProbe: { httpGet: { port: 7000 } }") + service("{ port: 7001 }"),
          deployment("ports: [{ containerPort: 7000 }]") + service("{ port: 7001 }")})
        EXPECT_EQ(upstream_port(text), 7001) << text;
    EXPECT_PART(refusal(deployment(two) + service("{ name: https, port: 7001 }")), "appears to use TLS");
}

TEST(InjectPorts, APortOfAnotherProtocolStaysUnchanged) {
    const std::string pod = deployment(
        "ports: [{ containerPort: 7000 }, { containerPort: 7001 }]\nreadinessProbe: { httpGet: { port: 7001 "
        "} }");
    for (const std::string declared : {"name: tcp", "name: tcp-api", "name: redis",
                                       "name: http, appProtocol: tcp", "appProtocol: example.com/wire"}) {
        const std::string text = pod + service("{ port: 7000, " + declared + " }");
        EXPECT_EQ(Output(text).text, text);
    }
}

TEST(InjectServices, ANumberOrNoTargetPortBecomesTheNameThatRunningPodsHave) {
    for (const char* port : {"{ port: 80, targetPort: 8000 }", "{ port: 8000 }"}) {
        const Output out(deployment(kNamedPort) + service(port));
        EXPECT_EQ(out.target(), "web");
        EXPECT_EQ(out.sidecar()["ports"][0]["name"], "web");
        EXPECT_EQ(out.notes, "");
    }
}

TEST(InjectServices, APortWithoutANameNeedsThePatchOrNewAndBothGiveOneResult) {
    const std::string numeric = service("{ port: 8000 }");
    const Output patched(deployment("ports: [{ name: http, containerPort: 8000 }]") + numeric);
    for (const std::string& text : {deployment() + numeric, deployment("") + numeric}) {
        EXPECT_PART(refusal(text), R"({"name":"app","ports":[{"containerPort":8000,"name":"http"}]})");
        EXPECT_TRUE(same_value(Output(text, {.is_new = true}).objects, patched.objects));
    }
    EXPECT_EQ(
        Output(deployment("ports: [{ name: http, containerPort: 1 }]") + numeric, {.is_new = true}).target(),
        "http-8000");
}

TEST(InjectServices, ANameThatLeadsToAnotherContainerIsRefused) {
    const std::string text =
        deployment(kNamedPort) + "        - { name: second, ports: [{ name: web, containerPort: 3000 }] }\n";
    EXPECT_PART(refusal(text + service("{ port: 3000 }")), "ports 8000 and 3000 are both named `web`");
    EXPECT_EQ(Output(text + service("{ port: 8000 }")).target(), "web");
}

TEST(InjectServices, ARolloutGetsAJsonPatch) {
    const std::string rollout =
        replaced(deployment(), "apps/v1\nkind: Deployment", "argoproj.io/v1alpha1\nkind: Rollout");
    const std::string message = refusal(rollout + service("{ port: 8000 }"));
    EXPECT_PART(message, "kubectl patch Rollout shop --type=json -p '[");
    const std::size_t begin = message.find("'[") + 1;
    const Json patch = Json::parse(message.substr(begin, message.find('\'', begin) - begin));
    EXPECT_VALUE(yaml(rollout).patch(patch), replaced(rollout, "8000", "8000, name: http"));
}

TEST(InjectServices, SuggestedCommandsQuoteNamesFromTheManifest) {
    const std::string renamed = replaced(deployment(), "name: shop", "name: a;b");
    EXPECT_PART(refusal(renamed + service("{ port: 8000 }")), "kubectl patch Deployment 'a;b' -p '{");
}

TEST(InjectServices, ANameMovesToTheSidecarAndTheApplicationsProbesGetTheNumber) {
    const Output out(deployment("ports:\n  - name: web\n    containerPort: 8080\n"
                                "readinessProbe: &probe { httpGet: { port: web } }\nlivenessProbe: *probe\n"
                                "lifecycle: { postStart: { httpGet: { port: web } } }") +
                     service("{ port: 80, targetPort: web }") + service("{ port: 8080 }", "second") +
                     service("{ port: 80, targetPort: outrider }", "third"));
    EXPECT_EQ(out.notes, "");
    EXPECT_VALUE(out.sidecar()["ports"][0], "{ name: web, containerPort: 8081 }");
    EXPECT_VALUE(out.app()["ports"], "[{ name: app-8080, containerPort: 8080 }]");
    for (const Json& handler :
         {out.app()["readinessProbe"], out.app()["livenessProbe"], out.app()["lifecycle"]["postStart"]})
        EXPECT_VALUE(handler, "httpGet: { port: 8080 }");
    for (std::size_t i = 0; i < 3; ++i)
        EXPECT_EQ(out.target(0, i), "web");
}

TEST(InjectServices, OtherPortsAndOtherPodsServicesStay) {
    const Output out(deployment(kNamedPort) +
                     service("{ port: 8000 }, { port: 9000 }, { port: 8000, protocol: UDP }") +
                     replaced(service("{ port: 8000 }"), "app: shop", "app: other"));
    EXPECT_TRUE(out.target(1).is_null() && out.target(2).is_null() && out.target(0, 1).is_null());
    EXPECT_TRUE(out.says("port 9000 of Service/shop targets 9000 and bypasses the sidecar"));
}

TEST(InjectServices, EachSidecarBypassGetsAWarning) {
    EXPECT_TRUE(Output(deployment()).says("the input has no Service"));
    EXPECT_TRUE(Output(replaced(deployment(), "name: shop }", "name: shop, namespace: a }") +
                       service("{ port: 8000 }", "shop, namespace: b"))
                    .says("the input has no Service"));
    EXPECT_TRUE(Output(shop() + "  clusterIP: None\n").says("is headless"));
    EXPECT_TRUE(Output(deployment("ports: [{ containerPort: 80, hostPort: 80 }]")).says("hostPort"));
    EXPECT_TRUE(Output(shop("hostNetwork: true")).says("the node's ports"));
}

TEST(InjectServices, AServiceOfTwoWorkloadsKeepsReachingBoth) {
    const std::string stable = deployment(kNamedPort) + service("{ port: 8000 }");
    const std::string canary = "---\n" + replaced(deployment(kNamedPort), "name: shop", "name: new");
    const Output out(stable + canary);
    EXPECT_EQ(out.target(), "web");
    EXPECT_EQ(at(out.object("Deployment", 1), "spec", "template"), out.pod_template());
    const std::string plain = replaced(canary, "app: shop", "app: shop, outrider: none");
    EXPECT_EQ(Output(stable + plain).target(), "web");
    for (const std::string& other : {canary, plain})
        EXPECT_PART(refusal(stable + replaced(other, "web", "http")), "would no longer reach this one");
}

}  // namespace
}  // namespace outrider::cli::injection
