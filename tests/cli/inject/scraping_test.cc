// Tests which Prometheus scrapes `outrider inject --leader` serves in the local pod instead of sending them
// to the leader.
#include "tests/cli/inject/injection.h"

namespace outrider::cli::injection {
namespace {

// Returns the concatenated paths of the routes that come before the first route with leader_guard.
std::string local_paths(const std::string& text, const InjectOptions& options = {.leader = true}) {
    const Output out(text, options);
    std::string paths;
    for (const config::RouteSettings& route : out.settings.routes) {
        if (!route.leader_guard.empty()) break;
        EXPECT_EQ(route.match.methods, std::vector<std::string>{"GET"});
        paths += route.match.path;
    }
    return paths;
}

std::string scraped_shop(const std::string& annotation = "") {
    return annotated(shop(), "prometheus.io/scrape: 'true', " + annotation);
}

std::string monitored_shop(const std::string& kind, const std::string& spec) {
    return deployment(kNamedPort) + service("{ name: front, port: 80, targetPort: 8000 }") +
           "---\nkind: " + kind + "\nspec: { " + spec + " }\n";
}

TEST(InjectScraping, AnnotationsNameThePath) {
    EXPECT_EQ(local_paths(shop()), "");
    EXPECT_EQ(local_paths(scraped_shop()), "/metrics");
    EXPECT_EQ(local_paths(scraped_shop("prometheus.io/port: '8000', prometheus.io/path: 'a/b?c'")), "/a/b");
    EXPECT_EQ(local_paths(scraped_shop("prometheus.io/port: '9902'")), "");
    EXPECT_EQ(local_paths(annotated(shop(), "prometheus.io/scrape: 'false', prometheus.io/path: /a")), "");
    EXPECT_EQ(local_paths(annotated(shop(), "outrider/scrape-paths: /a /b")), "/a/b");
    EXPECT_EQ(local_paths(shop() + service("{ port: 8000 }", "b, annotations: { prometheus.io/path: /a }")),
              "/a");
}

TEST(InjectScraping, MonitorsNameThePathsOfTheApplicationsPort) {
    const std::string pods = "podMetricsEndpoints: [{ port: web, path: /a }, { port: outrider-status }]";
    const std::string services = "endpoints: [{ port: front }, { port: other, path: /b }]";
    const std::string others = ", selector: { matchLabels: { app: mail } }";
    EXPECT_EQ(local_paths(monitored_shop("PodMonitor", pods)), "/a");
    EXPECT_EQ(local_paths(monitored_shop("PodMonitor", pods + others)), "");
    EXPECT_EQ(local_paths(monitored_shop("ServiceMonitor", services)), "/metrics");
    EXPECT_EQ(local_paths(monitored_shop("ServiceMonitor", services + others)), "");

    const Json without_monitor = Output(monitored_shop("PodMonitor", pods), {.leader = true}).objects[0];
    EXPECT_EQ(local_paths(without_monitor.dump()), "/a");
}

TEST(InjectScraping, TheRootAndPatternsStayGuarded) {
    for (const std::string path : {"/", "/?format=text", "//", "/a/..", "/{id}", "/%2e"}) {
        const std::string text = scraped_shop("prometheus.io/path: '" + path + "'");
        EXPECT_EQ(local_paths(text), "");
        EXPECT_PART(Output(text, {.leader = true}).notes, "the leader's metrics");
    }
}

TEST(InjectScraping, OnlyTheWrittenFileOfAHotStandbyGetsARoute) {
    EXPECT_EQ(local_paths(scraped_shop(), {.exec = true}), "");
    EXPECT_EQ(Output(scraped_shop()).settings.routes.size(), 1u);
    EXPECT_PART(Output(scraped_shop(), {.config = "own", .leader = true}).notes, "path = \"/metrics\"");
}

}  // namespace
}  // namespace outrider::cli::injection
