#include "cli/inject/inject.h"

#include <string>

#include <gtest/gtest.h>
#include <yaml-cpp/yaml.h>

namespace outrider::cli::inject_test {
namespace {

const std::string kDeployment = R"(# The shop.
apiVersion: apps/v1
kind: Deployment
metadata: { name: shop }   # "quotes", order and comments stay
spec:
  template:
    spec:
      # The only container.
      containers:
        - name: app
          image: 'shop:1'
)";

std::string injected(const std::string& text) {
    const auto result = inject(text);
    EXPECT_TRUE(result.ok()) << (result.ok() ? "" : result.error()) << "\n" << text;
    return result.ok() ? result->text : "";
}

std::string replaced(std::string text, const std::string& from, const std::string& to) {
    for (std::size_t at = 0; (at = text.find(from, at)) != std::string::npos; at += to.size())
        text.replace(at, from.size(), to);
    return text;
}

// The pod's specification of the first document.
YAML::Node pod_of(const std::string& text) {
    return YAML::LoadAll(text).at(0)["spec"]["template"]["spec"];
}

// What was there is still there, in its order.
bool only_added(std::string_view before, std::string_view after) {
    std::size_t kept = 0;
    for (const char c : after)
        if (kept < before.size() && before[kept] == c) ++kept;
    return kept == before.size();
}

TEST(Inject, AddsTheSidecarBelowTheKeyAndKeepsTheRest) {
    const std::string text = injected(kDeployment);
    const std::size_t at = kDeployment.find("      # The only container.");
    EXPECT_EQ(text.substr(0, at), kDeployment.substr(0, at));
    EXPECT_TRUE(text.ends_with(kDeployment.substr(at)));
    EXPECT_EQ(text.substr(at, 47), "      initContainers:\n        - name: outrider\n") << text;
    const YAML::Node pod = pod_of(text);
    EXPECT_EQ(pod["initContainers"][0]["restartPolicy"].Scalar(), "Always");
    EXPECT_EQ(pod["volumes"][0]["configMap"]["name"].Scalar(), "outrider");
    EXPECT_EQ(pod["volumes"][1]["emptyDir"]["medium"].Scalar(), "Memory");
    EXPECT_EQ(pod["containers"].size(), 1u);
}

TEST(Inject, ChangesNothingTheSecondTime) {
    const std::string once = injected(kDeployment);
    const auto twice = inject(once);
    ASSERT_TRUE(twice.ok());
    EXPECT_EQ(twice->text, once);
    EXPECT_EQ(twice->notes,
              std::vector<std::string>{"Deployment/shop has a container named outrider already"});
}

TEST(Inject, KnowsEveryWorkload) {
    for (const std::string kind : {"StatefulSet", "DaemonSet"})
        EXPECT_EQ(
            pod_of(injected(replaced(kDeployment, "kind: Deployment", "kind: " + kind)))["volumes"].size(),
            2u);
    const std::string job = replaced(kDeployment, "apps/v1\nkind: Deployment", "batch/v1\nkind: Job");
    EXPECT_EQ(pod_of(injected(job))["initContainers"].size(), 1u);
    const YAML::Node cron =
        YAML::Load(injected("apiVersion: batch/v1\nkind: CronJob\nspec:\n  jobTemplate:\n    spec:\n      "
                            "template:\n        spec:\n"
                            "          containers: [{ name: a }]\n"));
    EXPECT_EQ(cron["spec"]["jobTemplate"]["spec"]["template"]["spec"]["initContainers"].size(), 1u);
}

TEST(Inject, StandsFirstInListsThatAreThere) {
    const std::string lists =
        "      initContainers:   # in this order\n      # The first one.\n      - name: migrate\n      "
        "volumes:\n"
        "          - name: data\n";
    const std::string text = injected(kDeployment + lists);
    EXPECT_TRUE(only_added(kDeployment + lists, text));
    EXPECT_NE(text.find("# in this order\n      - name: outrider\n"), std::string::npos) << text;
    EXPECT_NE(text.find("      # The first one.\n      - name: migrate\n"), std::string::npos) << text;
    const YAML::Node pod = pod_of(text);
    EXPECT_EQ(pod["initContainers"].size(), 2u);
    EXPECT_EQ(pod["volumes"][2]["name"].Scalar(), "data");
}

TEST(Inject, WritesFlowStyleWhereTheFileDoes) {
    const std::string json =
        R"({"apiVersion": "apps/v1", "kind": "Deployment", "spec": {"template": {"spec": {
  "volumes": [], "containers": [{"name": "app"}]}}}})";
    const std::string text = injected(json);
    EXPECT_TRUE(only_added(json, text));
    EXPECT_EQ(text.find('#'), std::string::npos);
    // Both styles say the same.
    const YAML::Node block = pod_of(injected(kDeployment));
    const YAML::Node flow = pod_of(text);
    EXPECT_EQ(flow["initContainers"][0]["ports"][0]["containerPort"].as<int>(), 8080);
    EXPECT_NE(text.find(R"("containerPort": 8080)"), std::string::npos);
    EXPECT_NE(text.find(R"("cpu": "1")"), std::string::npos);
    EXPECT_NE(text.find(R"("readOnlyRootFilesystem": true)"), std::string::npos);
    EXPECT_EQ(flow["initContainers"][0].size(), block["initContainers"][0].size());
    EXPECT_EQ(flow["volumes"].size(), block["volumes"].size());
}

TEST(Inject, TakesSeveralDocumentsAndSaysWhatIsNoWorkload) {
    const std::string service = "apiVersion: v1\nkind: Service\nmetadata:\n  name: shop\n";
    const std::string text =
        service + "---\n" + kDeployment + "---\n# nothing\n---\na: b\n---\n" + kDeployment;
    const auto result = inject(text);
    ASSERT_TRUE(result.ok()) << result.error();
    EXPECT_TRUE(only_added(text, result->text));
    EXPECT_EQ(YAML::LoadAll(result->text).back()["spec"]["template"]["spec"]["volumes"].size(), 2u);
    EXPECT_EQ(result->notes, (std::vector<std::string>{"Service/shop is no workload",
                                                       "line 20: a document without a kind is no workload"}));
    EXPECT_EQ(injected(service), service);
    EXPECT_EQ(injected(""), "");
    // Others have a Job too.
    const std::string other =
        replaced(kDeployment, "apps/v1\nkind: Deployment", "batch.volcano.sh/v1\nkind: Job");
    EXPECT_EQ(injected(other), other);
}

TEST(Inject, KeepsLineEndsAndTheLastLineAsTheyAre) {
    const std::string open = kDeployment.substr(0, kDeployment.size() - 1);
    EXPECT_EQ(injected(open) + "\n", injected(kDeployment));
    const std::string windows = replaced(kDeployment, "\n", "\r\n");
    EXPECT_EQ(injected(windows), replaced(injected(kDeployment), "\n", "\r\n"));
    EXPECT_EQ(injected("\xEF\xBB\xBF" + kDeployment), "\xEF\xBB\xBF" + injected(kDeployment));
    const std::string umlauts = replaced(kDeployment, "The shop.", "Der Bäcker €.");
    EXPECT_EQ(injected(umlauts), replaced(injected(kDeployment), "The shop.", "Der Bäcker €."));
}

TEST(Inject, LeavesAnchorsWhereTheyAre) {
    const std::string labels =
        replaced(kDeployment, "spec:\n  template:",
                 "spec:\n  selector: { matchLabels: &labels { app: shop } }\n  template:\n    "
                 "metadata: { labels: *labels }");
    EXPECT_EQ(pod_of(injected(labels))["volumes"].size(), 2u);
    const std::string anchored = replaced(kDeployment, "    spec:\n      #", "    spec: &pod\n      #");
    EXPECT_EQ(injected(anchored),
              replaced(injected(kDeployment), "    spec:\n      i", "    spec: &pod\n      i"));
}

TEST(Inject, TakesTheImageThatIsAskedFor) {
    const auto result = inject(kDeployment, "registry.example:5000/team/outrider@sha256:0a");
    ASSERT_TRUE(result.ok());
    EXPECT_EQ(pod_of(result->text)["initContainers"][0]["image"].Scalar(),
              "registry.example:5000/team/outrider@sha256:0a");
    for (const std::string wrong : {"a\nb: c", "a:", "@a", "a b"})
        EXPECT_FALSE(is_image(wrong)) << wrong;
}

TEST(Inject, TellsWhereAFileIsWrong) {
    const std::string head = "apiVersion: apps/v1\nkind: Deployment\nmetadata: { name: a }\n";
    const std::string pod = head + "spec:\n  template:\n    spec:\n";
    const struct {
        std::string text;
        std::string error;
    } cases[] = {
        {"a: [1, 2\n", "2:1: end of sequence flow not found"},
        {", a\n", "1:1: a document cannot begin with this"},
        {"a: b: c\n", "1:5: illegal map value"},
        {"a:\n\tb: c\n", "2:3: illegal map value"},
        {"a: *nobody\n", "1:4: the referenced anchor is not defined"},
        {head, "1:1: Deployment/a has no spec with keys in it"},
        {head + "spec:\n  template: 3\n", "5:3: Deployment/a has no template with keys in it"},
        {pod + "      volumes:\n      containers: []\n",
         "7:7: volumes is no list; correct it or delete the line"},
        {pod + "      volumes: [{ name: outrider }]\n", "7:7: Deployment/a has a volume named outrider, "},
        {pod + "      volumes: [{ name: outrider-run }]\n",
         "7:7: Deployment/a has a volume named outrider-run, "},
        {pod + "      <<: { containers: [] }\n", "7:7: the pod's spec merges another one; write it out"},
        {head + "x: &x { containers: [] }\nspec:\n  template:\n    spec: *x\n",
         "7:5: spec is an alias; write it out"},
        {pod + "      &x\n      containers: []\n", "7:7: an anchor or tag stands where the sidecar must go"},
        {pod + "      volumes: &x []\n", "7:16: an anchor or tag stands where the sidecar must go"},
        {std::string("a\0b", 3), "1:1: the file is not UTF-8 text"},
    };
    for (const auto& c : cases) {
        const auto result = inject(c.text);
        ASSERT_FALSE(result.ok()) << c.text;
        EXPECT_EQ(result.error().substr(0, c.error.size()), c.error) << c.text;
    }
}

}  // namespace
}  // namespace outrider::cli::inject_test
