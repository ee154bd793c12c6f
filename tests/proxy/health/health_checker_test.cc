#include "proxy/health/health_checker.h"

#include <gtest/gtest.h>

namespace outrider::proxy::health_checker_test {
namespace {

// A sidecar skips its own probes while the prober reports on a check with the same signature. If the
// signature omitted a setting, the sidecar would rely on the result of a different check.
TEST(HealthChecker, ASharedCheckHasAFixedSignature) {
    config::ClusterSettings cluster;
    cluster.name = "app";
    cluster.protocol = config::Protocol::kHttp2;
    cluster.tls = tls::Mode::kOff;
    cluster.server_name = "app.example";
    cluster.ca = "ca.crt";
    cluster.health = {.kind = config::HealthKind::kGrpc,
                      .path = "/healthz",
                      .host = "shop",
                      .service = "ledger",
                      .port = 81,
                      .headers = {{"X-Probe", "deep"}},
                      .expect_status = {"200", "3xx"},
                      .expect_body = "ok",
                      .timeout = Duration(700),
                      .prober = config::Prober::kShared};
    const EndpointAddress endpoint{
        .id = "192.0.2.1:80", .address = *uv::SocketAddress::parse("192.0.2.1", 80), .health = nullptr};

    uv::Loop loop;
    HealthChecker checker(loop, [](const std::string&) {}, /*on_check=*/nullptr);
    std::string signature;
    checker.share({.subject =
                       [&](const std::string& check, const EndpointAddress&) {
                           signature = check;
                           return std::uint64_t{1};
                       },
                   .publish = [](std::uint64_t, bool) {}});
    checker.configure({cluster});
    checker.attach("app", std::make_shared<std::vector<EndpointAddress>>(1, endpoint));
    EXPECT_EQ(signature,
              "app 2 /healthz shop ledger 700 1 0 app.example ca.crt 81 ok\n200\n3xx\nX-Probe: deep");
    checker.close();
}

}  // namespace
}  // namespace outrider::proxy::health_checker_test
