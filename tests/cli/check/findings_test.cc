// integration/kubernetes/test_check.py tests these misconfigurations in a real cluster.
#include "cli/check/findings.h"

#include <gtest/gtest.h>

namespace outrider::cli {
namespace {

class Findings : public testing::Test {
  protected:
    Findings() {
        const Json spec = Json::parse(R"({
            "initContainers": [{"name": "outrider", "ports": [{"name": "http", "containerPort": 8080}]}]})");
        survey_.workload = Json::parse(R"({
            "metadata": {"name": "shop"},
            "spec": {"replicas": 2, "selector": {"matchLabels": {"app": "shop"}}},
            "status": {"replicas": 2, "updatedReplicas": 2, "readyReplicas": 2}})");
        survey_.workload["spec"]["template"]["spec"] = spec;
        survey_.services = Json::parse(R"([{
            "metadata": {"name": "shop"},
            "spec": {"selector": {"app": "shop"},
                     "ports": [{"targetPort": "http"}, {"targetPort": 9090}]}}])");
        for (const char* name : {"a", "b"}) {
            AskedPod& pod = survey_.pods.emplace_back();
            pod.object = Json::parse(R"({
                "metadata": {"labels": {"app": "shop"}, "creationTimestamp": "1970-01-01T00:00:00Z"},
                "status": {"conditions": [{"type": "Ready", "status": "True"}]}})");
            pod.object["metadata"]["name"] = name;
            pod.object["spec"] = spec;
            pod.overview = Json::parse(R"({
                "server": {"ports": [8080], "config": {"checksum": "1"}},
                "routes": [{"name": "app", "keys": {"store": "keys", "namespace": "prod.shop"}}],
                "stores": [{"store": "keys", "kind": "redis", "identity": "1"}],
                "clusters": [{"endpoints": [{"endpoint": "127.0.0.1:3000"}]}],
                "leaders": [{"group": "shop", "leader": "a"}]})");
        }
    }

    // Returns the names of the failed checks, with a space after each.
    std::string found() const {
        std::string names;
        for (const CheckResult& result : check_workload(survey_)) {
            if (result.level != CheckResult::Level::kFinding) continue;
            EXPECT_NE(result.action, "") << result.what;
            names += result.check + " ";
        }
        return names;
    }

    void begin_rollout() { survey_.workload["status"]["updatedReplicas"] = 1; }
    AskedPod& second() { return survey_.pods[1]; }

    WorkloadSurvey survey_;
};

TEST_F(Findings, AHealthyWorkloadHasNone) {
    EXPECT_EQ(found(), "");
}

TEST_F(Findings, DuplicateExecutionAlertIsAnImmediateFinding) {
    for (const char* id : {"exactly_once_mark_missing app", "exactly_once_mark_early app",
                           "webhook_executed_without_key app", "content_deduplication_ineffective app",
                           "store_keys_evicted keys", "store_data_loss_suspected keys"}) {
        second().overview["alerts"][0] = {{"id", id}, {"failing", false}, {"action", "Act."}};
        EXPECT_EQ(found(), "alert ") << id;
        EXPECT_FALSE(check_workload(survey_).front().may_be_brief) << id;
    }
    for (const char* id : {"key_outcomes_unknown keys", "store_responses_evicted keys",
                           "endpoints_unusable window", "store_may_lose_keys keys"}) {
        second().overview["alerts"][0]["id"] = id;
        EXPECT_EQ(found(), "") << id;
    }
    EXPECT_EQ(check_workload(survey_).front().level, CheckResult::Level::kNote);
}

TEST_F(Findings, AlertOfAnotherReleaseIsAFinding) {
    for (const char* id : {"unmarked app", "alert_of_a_later_release"}) {
        second().overview["alerts"][0] = {{"id", id}, {"failing", false}, {"action", "Act."}};
        ASSERT_EQ(found(), "alert ") << "an unknown alert passes the check: " << id;
        EXPECT_NE(check_workload(survey_).front().action.find("same release as the pod"), std::string::npos);
    }
}

TEST_F(Findings, ACopyOfADatabaseIsAnotherStore) {
    for (const char* key : {"database", "server_started"}) {
        for (AskedPod& pod : survey_.pods)
            pod.overview["stores"][0].update(
                {{"kind", "postgres"}, {"database", "shop"}, {"server_started", "1"}});
        EXPECT_EQ(found(), "");
        second().overview["stores"][0][key] = "other";
        EXPECT_EQ(found(), "store ") << key;
        EXPECT_TRUE(check_workload(survey_).at(1).may_be_brief) << "the server may have just restarted";
    }
    second().overview["stores"][0] = {{"store", "keys"}, {"kind", "postgres"}, {"identity", "1"}};
    EXPECT_EQ(found(), "") << "a sidecar names no database that is down";
}

TEST_F(Findings, OnlyIdempotencySettingsMustMatchDuringARollout) {
    second().overview["stores"][0]["identity"] = "2";
    second().overview["routes"][0]["keys"]["namespace"] = "prod.other";
    second().overview["server"]["config"]["checksum"] = "2";
    EXPECT_EQ(found(), "store namespace file ");
    begin_rollout();
    EXPECT_EQ(found(), "store namespace ");
}

TEST_F(Findings, ARolloutMayAddARouteWithItsOwnNamespace) {
    begin_rollout();
    second().overview["routes"].push_back(
        Json::parse(R"({"name": "new", "keys": {"store": "keys", "namespace": "n"}})"));
    EXPECT_EQ(found(), "");
}

TEST_F(Findings, StalledRolloutDoesNotSuppressFindings) {
    second().object.erase("spec");
    second().overview = nullptr;
    begin_rollout();
    EXPECT_EQ(found(), "");
    const Json rolling = survey_.workload;
    for (const char* stop : {R"({"paused": true})", R"({"updateStrategy": {"type": "OnDelete"}})",
                             R"({"updateStrategy": {"rollingUpdate": {"partition": 1}}})"}) {
        survey_.workload = rolling;
        survey_.workload["spec"].update(Json::parse(stop));
        EXPECT_EQ(found(), "sidecar ") << stop;
    }
}

TEST_F(Findings, APodThatCannotBeAskedFailsUnlessItIsStarting) {
    second().overview = nullptr;
    second().failure = "container not found";
    begin_rollout();
    EXPECT_EQ(found(), "pod ");
    second().object.erase("status");
    EXPECT_EQ(found(), "");
    survey_.now = WallTime{600'000'000};
    EXPECT_EQ(found(), "pod ");
}

TEST_F(Findings, WithoutAnyResponseNothingPasses) {
    begin_rollout();
    survey_.pods.clear();
    EXPECT_EQ(found(), "sidecar ");
}

TEST_F(Findings, RequiresExactlyOneLeader) {
    second().overview["leaders"][0]["leader"] = "b";
    EXPECT_EQ(found(), "leader ");
    for (AskedPod& pod : survey_.pods)
        pod.overview["leaders"][0].erase("leader");
    EXPECT_EQ(found(), "leader ");
}

TEST_F(Findings, ServiceMustTargetTheSidecar) {
    for (const int port : {3000, 1234}) {
        survey_.services[0]["spec"]["ports"][0]["targetPort"] = port;
        EXPECT_EQ(found(), "service ") << port;
    }
}

TEST_F(Findings, EndingPodsAndThoseOfACanaryAreSkipped) {
    EXPECT_TRUE(is_live_pod_of(survey_.workload, second().object));
    for (const char* metadata :
         {R"({"deletionTimestamp": "now"})", R"({"ownerReferences": [{"name": "canary"}]})"}) {
        Json pod = second().object;
        pod["metadata"].update(Json::parse(metadata));
        EXPECT_FALSE(is_live_pod_of(survey_.workload, pod)) << metadata;
    }
}

}  // namespace
}  // namespace outrider::cli
