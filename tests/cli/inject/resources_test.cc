// Tests the sidecar's resources, and what they mean for autoscalers, LimitRanges and quotas.
#include "tests/cli/inject/injection.h"

namespace outrider::cli::injection {
namespace {

constexpr const char* kBurstable = "requests: { cpu: 100m }, limits: { cpu: 200m, memory: 128Mi }";
constexpr const char* kGuaranteed = "limits: { cpu: 1, memory: 1Gi }";

std::string sized_shop(const std::string& resources, const std::string& spec = "replicas: 4",
                       const std::string& pod = "") {
    return deployment(std::string(kNamedPort) + "\nresources: { " + resources + " }", pod, spec);
}

std::string object_with_spec(const std::string& kind, const std::string& spec) {
    return "---\nkind: " + kind + "\nmetadata: { name: a }\nspec: { " + spec + " }\n";
}

std::string autoscaler(const std::string& spec = "") {
    return object_with_spec("HorizontalPodAutoscaler",
                            "scaleTargetRef: { kind: Deployment, name: shop }, maxReplicas: 8, " + spec);
}

std::string quota(const std::string& hard, const std::string& scopes = "") {
    return object_with_spec("ResourceQuota", "hard: { " + hard + " }, " + scopes);
}

std::string limit_range(const std::string& item) {
    return object_with_spec("LimitRange", "limits: [{ " + item + " }]");
}

Json resources_after(const std::string& text) {
    return Output(text).sidecar()["resources"];
}

Json metrics_after(const std::string& text) {
    return at(Output(text).object("HorizontalPodAutoscaler"), "spec", "metrics");
}

TEST(InjectResources, TheSidecarRequestsMoreOnlyInAGuaranteedPod) {
    const auto cpu = [](const std::string& text) -> Json { return resources_after(text)["requests"]["cpu"]; };
    EXPECT_EQ(cpu(sized_shop(kBurstable)), "100m");
    EXPECT_EQ(cpu(sized_shop(kGuaranteed)), "250m");
    EXPECT_EQ(cpu(sized_shop(kGuaranteed, "", "initContainers: [{ name: migrate }]")), "100m");
    EXPECT_EQ(cpu(shop() + limit_range("type: Container, default: { cpu: 1, memory: 1Gi }")), "250m");
}

TEST(InjectResources, AnAnnotationSetsOneValueAndTheOtherFollowsWhereItMust) {
    const std::string annotations = "outrider/cpu-limit: 500m, outrider/memory-request: 1Gi";
    EXPECT_VALUE(resources_after(annotated(sized_shop(kBurstable), annotations)),
                 "{ requests: { cpu: 100m, memory: 1Gi }, limits: { cpu: 500m, memory: 1Gi } }");
    EXPECT_VALUE(resources_after(annotated(sized_shop(kGuaranteed), annotations)),
                 "{ requests: { cpu: 500m, memory: 1Gi }, limits: { cpu: 500m, memory: 1Gi } }");

    const std::string earlier = Output(annotated(shop(), annotations)).text;
    EXPECT_VALUE(resources_after(replaced(earlier, "cpu-limit: 500m", "cpu-limit: 50m")),
                 "{ requests: { cpu: 50m, memory: 1Gi }, limits: { cpu: 50m, memory: 1Gi } }");
}

TEST(InjectResources, RefusesAnnotationsThatTheApiServerWouldNotTake) {
    for (const std::string wrong : {"much", "1GB", "-1", "0", "1.2.3Gi", "Mi", "128m"})
        EXPECT_PART(refusal(annotated(shop(), "outrider/memory-limit: '" + wrong + "'")), "be a quantity");
    EXPECT_PART(refusal(annotated(shop(), "outrider/cpu-request: '2', outrider/cpu-limit: '1'")),
                "must not exceed");
    EXPECT_PART(refusal(annotated(shop("resources: { limits: { cpu: 1 } }"), "outrider/cpu-request: '2'")),
                "the pod's own requests.cpu");
}

TEST(InjectAutoscalers, EachMetricOfAWholePodGetsTheApplicationsContainer) {
    const std::string metrics =
        "metrics: [{ type: Pods }, { type: Resource, resource: { name: memory, target: { averageValue: 1 } } "
        "}]";
    EXPECT_VALUE(metrics_after(shop("initContainers: [{ name: migrate }]") + autoscaler(metrics)), R"(
- type: Pods
- type: ContainerResource
  containerResource: { name: memory, container: app, target: { averageValue: 1 } })");

    const Output keda(shop() + object_with_spec("ScaledObject",
                                                "scaleTargetRef: { name: shop }, "
                                                "triggers: [{ type: cpu }, { type: cron }]"));
    EXPECT_VALUE(at(keda.object("ScaledObject"), "spec", "triggers"),
                 "[{ type: cpu, metadata: { containerName: app } }, { type: cron }]");
}

TEST(InjectAutoscalers, AnImpliedMetricIsWrittenOut) {
    const auto percent = [](const std::string& spec) -> Json {
        return metrics_after(shop() +
                             autoscaler(spec))[0]["containerResource"]["target"]["averageUtilization"];
    };
    EXPECT_EQ(percent(""), 80);
    EXPECT_EQ(percent("targetCPUUtilizationPercentage: 60"), 60);
}

TEST(InjectAutoscalers, OnlyTheWorkloadsOwnAutoscalerChanges) {
    const std::string of_rollout =
        shop() + replaced(autoscaler(), "Deployment, name: shop", "Rollout, name: a");
    EXPECT_TRUE(metrics_after(shop() + replaced(autoscaler(), "Deployment", "StatefulSet")).is_null());
    EXPECT_TRUE(metrics_after(of_rollout).is_null());
    EXPECT_EQ(metrics_after(of_rollout + object_with_spec("Rollout", "workloadRef: { name: shop }")).size(),
              1u);
}

TEST(InjectAutoscalers, WarnsOfAnAutoscalerThatItCannotChange) {
    for (const std::string& workload :
         {deployment() + "        - { name: proxy }\n", shop("resources: { limits: { cpu: 1 } }"),
          shop("initContainers: [{ name: proxy, restartPolicy: Always }]")}) {
        const Output out(workload + autoscaler());
        EXPECT_PART(out.text, autoscaler());
        EXPECT_PART(out.notes, "warning: Deployment/shop: the autoscaler");
        EXPECT_FALSE(Output(workload + autoscaler("metrics: [{ type: Pods }]")).says("ContainerResource"));
    }
    EXPECT_PART(Output(sized_shop(kBurstable, "")).notes, "warning: Deployment/shop: if the workload has an");
}

TEST(InjectLimitRanges, RefusesAnOutOfRangeSidecarUntilAnAnnotationFixesIt) {
    const std::pair<const char*, const char*> ranges_and_fixes[] = {
        {"type: Container, max: { cpu: 500m }", "outrider/cpu-limit: 500m"},
        {"type: Container, min: { memory: 128Mi }", "outrider/memory-request: 128Mi"},
        {"type: Container, maxLimitRequestRatio: { cpu: 2 }", "outrider/cpu-request: 500m"},
        {"type: Pod, max: { memory: 256Mi }", "outrider/memory-limit: 128Mi"},
    };
    for (const auto& [range, fix] : ranges_and_fixes) {
        const std::string text = sized_shop(kBurstable) + limit_range(range);
        EXPECT_PART(refusal(text), "would violate a LimitRange");
        EXPECT_EQ(refusal(annotated(text, fix)), "no refusal");
    }
}

TEST(InjectLimitRanges, AnInitContainerRunsBesideTheSidecar) {
    const std::string text = sized_shop(kBurstable) + limit_range("type: Pod, max: { cpu: 1200m }");
    EXPECT_EQ(refusal(text), "no refusal");
    EXPECT_PART(refusal(text, {.exec = true}), "the pod would violate");
}

TEST(InjectQuotas, TheResultFitsWhereverTheOriginalDoes) {
    const std::string four = sized_shop(kBurstable);
    EXPECT_EQ(refusal(four + quota("cpu: 399m")), "no refusal");
    EXPECT_PART(refusal(four + quota("cpu: 400m")), "ResourceQuota/a: cpu leaves 400m for these manifests");
    EXPECT_PART(refusal(four + quota("requests.cpu: 999m")), "1000m during a rolling update");
    EXPECT_EQ(refusal(four + quota("requests.cpu: 1")), "no refusal");
    EXPECT_PART(refusal(four + quota("cpu: 1") + autoscaler()), "1600m at the autoscalers' maximum");
    EXPECT_PART(refusal(four + quota("limits.memory: 1Gi")), "would need 1536Mi");
    EXPECT_EQ(refusal(sized_shop(kBurstable, "strategy: { type: Recreate }") + quota("cpu: 200m")),
              "no refusal");
}

TEST(InjectQuotas, OtherPodsAndNewObjectsCount) {
    const std::string full = sized_shop(kBurstable) + quota("cpu: 1");
    const std::string pod = object_with_spec("Pod", "containers: [{ resources: { limits: { cpu: 1m } } }]");
    EXPECT_PART(refusal(full + pod), "would need 1001m");
    EXPECT_PART(refusal(full + "status: { used: { cpu: 401m } }\n"), "leaves 999m");
    for (const char* hard : {"count/serviceaccounts: 1", "count/roles.rbac.authorization.k8s.io: 0"})
        EXPECT_PART(refusal(shop() + quota(hard), {.leader = true}), "change the quota");
}

TEST(InjectQuotas, ScopesAndNamespacesDecideWhichPodsCount) {
    const std::string four = sized_shop(kBurstable);
    for (const char* scopes : {"scopes: [Terminating]", "scopes: [PriorityClass]"})
        EXPECT_EQ(refusal(four + quota("cpu: 400m", scopes)), "no refusal");
    EXPECT_EQ(refusal(replaced(four, "name: shop", "name: shop, namespace: one") +
                      replaced(quota("cpu: 400m"), "name: a", "namespace: other")),
              "no refusal");
    // The sidecar's requests move the pod into this scope.
    EXPECT_PART(refusal(shop() + quota("cpu: 9", "scopes: [NotBestEffort]")), "a value in each container");
}

}  // namespace
}  // namespace outrider::cli::injection
