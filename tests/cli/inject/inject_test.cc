// Tests the manifest layouts that `outrider inject` accepts, a plain injection, and injecting twice.
#include "tests/cli/inject/injection.h"

namespace outrider::cli::injection {
namespace {

bool only_added(std::string_view before, std::string_view after) {
    std::size_t kept = 0;
    for (const char c : after)
        if (kept < before.size() && before[kept] == c) ++kept;
    return kept == before.size();
}

std::string custom_config(const std::string& listen, const std::string& upstream,
                          const std::string& rest = "") {
    return "[[listener]]\nname = 'in'\nlisten = '" + listen + "'\n[[cluster]]\nname = 'app'\nendpoints = ['" +
           upstream + "']\nhealth = {}\n[[route]]\nname = 'r'\nlistener = 'in'\ncluster = 'app'\n" + rest;
}

// A sidecar that the user has edited, and that reads the ConfigMap named "outrider".
const std::string kOldSidecar = R"(initContainers:
  - name: outrider
    image: mine/outrider:0.0.9
    env:
      - { name: UPSTREAM, value: "127.0.0.1:3000" }
      - { name: MINE, value: x }   # my variable
    ports: [{ name: outrider, containerPort: 8080 }, { name: outrider-status, containerPort: 9902 }]
    startupProbe: { httpGet: { path: /live, port: 19902 } }
    livenessProbe: { exec: { command: [outrider, live] } }
    resources: { limits: { memory: 1Gi } }
    volumeMounts: [{ name: identity, mountPath: /run/identity }]
volumes:
  - { name: outrider, configMap: { name: outrider } })";

TEST(Inject, NeedsNoConfigMapAndKeepsTheText) {
    const Output out(deployment() + service("{ port: 80, targetPort: outrider }"));
    EXPECT_TRUE(only_added(deployment(), out.text)) << out.text;
    EXPECT_EQ(out.notes, "");
    EXPECT_EQ(out.sidecar()["restartPolicy"], "Always");
    EXPECT_VALUE(named(out.pod()["volumes"], "outrider"), R"(
name: outrider
downwardAPI: { items: [{ path: sidecar.toml, fieldRef: { fieldPath: "metadata.annotations['outrider/config']" } }] })");
    EXPECT_EQ(config::to_string(out.settings.listeners.at(0).listen), "[::]:8080");
    EXPECT_EQ(config::to_string(out.settings.clusters.at(0).endpoints.at(0)), "localhost:8000");
    EXPECT_FALSE(out.settings.routes.at(0).idempotency);
    EXPECT_TRUE(out.settings.routes.at(0).observe_duplicates);
    EXPECT_TRUE(out.settings.stores.empty());
}

TEST(Inject, KnowsEveryWorkload) {
    for (const std::string kind : {"apps/v1\nkind: StatefulSet", "apps/v1\nkind: DaemonSet",
                                   "batch/v1\nkind: Job", "argoproj.io/v1alpha1\nkind: Rollout"})
        EXPECT_FALSE(Output(replaced(deployment(), "apps/v1\nkind: Deployment", kind)).sidecar().is_null());
    const Output cron(
        "apiVersion: batch/v1\nkind: CronJob\nmetadata: { name: a }\n"
        "spec: { jobTemplate: { spec: { template: { spec: { containers: "
        "[{ name: a, ports: [{ containerPort: 80 }] }] } } } } }\n");
    EXPECT_EQ(at(cron.objects[0], "spec", "jobTemplate", "spec", "template", "spec", "initContainers").size(),
              1u);
}

TEST(Inject, SkipsOtherObjectsDatabasesAndWorkloadsThatOptOut) {
    for (const std::string& text :
         {std::string(), service("{ port: 80 }") + "---\n# nothing\n---\na: b\n",
          replaced(deployment(), "apps/v1\nkind: Deployment", "batch.volcano.sh/v1\nkind: Job"),
          replaced(deployment(), "{ app: shop }", "{ outrider: none }"),
          replaced(deployment(""), "apps/v1\nkind: Deployment", "batch/v1\nkind: Job") +
              service("{ port: 80 }"),
          replaced(deployment(), "name: shop", "name: shop, annotations: { helm.sh/hook: pre-install }"),
          std::string(
              "apiVersion: argoproj.io/v1alpha1\nkind: Rollout\nspec: { workloadRef: { name: a } }\n"),
          deployment(""), deployment("") + service("{ port: 5432 }"),
          deployment("ports: [{ containerPort: 6379 }, { name: metrics, containerPort: 9121 }]")}) {
        const Output out(text);
        EXPECT_EQ(out.text, text);
        EXPECT_TRUE(out.says("unchanged"));
        EXPECT_NE(refusal(text, {.leader = true}).find("no workload"), std::string::npos);
    }
}

TEST(Inject, PrecedesOtherInitContainers) {
    const std::string text = deployment("ports: [{ containerPort: 80 }]",
                                        "initContainers:   # in this order\n# The first.\n- name: migrate");
    const Output out(text);
    EXPECT_TRUE(only_added(text, out.text));
    EXPECT_NE(out.text.find("# in this order\n      - name: outrider\n"), std::string::npos) << out.text;
    EXPECT_NE(out.text.find("      # The first.\n      - name: migrate\n"), std::string::npos) << out.text;
}

TEST(Inject, KeepsJsonValidAndMakesAListOfItForNewObjects) {
    for (const int indent : {-1, 4}) {
        const std::string json = yaml(deployment()).dump(indent);
        const Output plain(json);
        EXPECT_TRUE(only_added(json, plain.text));
        EXPECT_TRUE(same_value(Json::parse(plain.text), Output(deployment()).objects[0]));
        const Json list = Json::parse(Output(json, {.exec = true}).text);
        EXPECT_TRUE(same_value(list["items"], Output(deployment(), {.exec = true}).objects));
    }
}

TEST(Inject, TakesAListAsKubectlGetPrintsIt) {
    const Output out(R"(apiVersion: v1
items:
- apiVersion: apps/v1
  kind: Deployment
  metadata:
    name: shop
    namespace: prod
  spec:
    template:
      metadata:
        creationTimestamp: null
        labels:
          app: shop
      spec:
        containers:
        - command:
          - serve
          livenessProbe:
            tcpSocket:
              port: http
          name: app
          ports:
          - containerPort: 80
            name: http
            protocol: TCP
          resources: {}
        serviceAccount: default
        serviceAccountName: default
  status: {}
- apiVersion: v1
  kind: Service
  metadata:
    name: shop
    namespace: prod
  spec:
    ports:
    - port: 80
      targetPort: 80
    selector:
      app: shop
kind: List
)",
                     {.exec = true});
    EXPECT_EQ(out.text.find("---"), std::string::npos);
    EXPECT_EQ(out.target(), "http");
    EXPECT_EQ(out.pod()["serviceAccount"], "shop-outrider");
    EXPECT_VALUE(out.object("RoleBinding")["subjects"],
                 "[{ kind: ServiceAccount, name: shop-outrider, namespace: prod }]");
}

TEST(Inject, KeepsLineEndsAndTheLastLineAsTheyAre) {
    const std::string text = Output(deployment()).text;
    EXPECT_EQ(Output(deployment().substr(0, deployment().size() - 1)).text + "\n", text);
    EXPECT_EQ(Output(replaced(deployment(), "\n", "\r\n")).text, replaced(text, "\n", "\r\n"));
    EXPECT_EQ(Output("\xEF\xBB\xBF" + deployment()).text, "\xEF\xBB\xBF" + text);
    EXPECT_EQ(Output(replaced(deployment(), "The shop.", "Bäcker €")).text,
              replaced(text, "The shop.", "Bäcker €"));
}

TEST(Inject, ChecksItsOptions) {
    const std::string image = "registry.example:5000/team/outrider@sha256:0a";
    EXPECT_EQ(Output(deployment(), {.image = image}).sidecar()["image"], image);
    for (const char* wrong : {"", "a\nb: c", "a:", "@a", "a b"})
        EXPECT_FALSE(is_image(wrong)) << wrong;
    for (const char* wrong : {"", "redis://a:b@c", "a/", "A"})
        EXPECT_FALSE(is_secret_reference(wrong)) << wrong;
}

TEST(Inject, ErrorsHaveLineAndColumn) {
    const std::string head = "\napiVersion: apps/v1\nkind: Deployment\nmetadata: { name: a }\n";
    const std::pair<std::string, std::string> cases[] = {
        {"a: [1, 2\n", "2:1: did not find expected ',' or ']'"},
        {", a\n", "1:1: did not find expected node content"},
        {"a: b: c\n", "1:5: mapping values are not allowed"},
        {"a: *other\n", "1:4: the referenced anchor is not defined"},
        {std::string("a\0b", 3), "1:2: the file is not UTF-8 text"},
        {head, "2:1: Deployment/a: spec is missing, or is not a map"},
        {head + "spec: { template: {} }\n", "2:1: Deployment/a: the pod template has no containers"},
        {deployment(kNamedPort, "volumes: 3"), "2:1: Deployment/shop: volumes is not a list of maps"},
        {deployment("ports: [{ containerPort: 80 }]\nlifecycle: 3"),
         "2:1: Deployment/shop: a field has the wrong type"},
        {deployment(kNamedPort, "volumes: [{ name: outrider }]"),
         "2:1: Deployment/shop: `outrider inject` adds a volume"},
    };
    for (const auto& [text, error] : cases)
        EXPECT_EQ(refusal(text).substr(0, error.size()), error) << text;
}

TEST(Inject, JoinsFilesAndNamesTheOneWithAnError) {
    const InputFile first{"a.json", yaml(deployment(kNamedPort)).dump()};
    EXPECT_PART(
        inject_files({first, {"b.yaml", "\xEF\xBB\xBF" + service("{ port: 8000 }")}}, {.no_keys = true})
            ->text,
        "targetPort: web");
    EXPECT_PART(inject_files({first, {"b.yaml", "\na: b: c\n"}, first}, {}).error().message, "b.yaml:2:5: ");
    EXPECT_PART(inject_files({{"b.yaml", "a: b: c\n"}}, {}).error().message, "b.yaml:1:5: ");
}

TEST(Inject, LabelsThePodButNotASelectorWithTheSameAnchor) {
    const std::string before =
        replaced(deployment(kNamedPort, "", "selector: { matchLabels: &l { app: shop } }"),
                 "labels: { app: shop }", "labels: *l");
    const std::string after =
        replaced(deployment(), "labels: {", "labels: &l {") + "  selector: { matchLabels: *l }\n";
    for (const Output& out : {Output(before), Output(after)}) {
        EXPECT_VALUE(at(out.pod_template(), "metadata", "labels"),
                     "{ app: shop, outrider/sidecar: 'true', outrider/service: shop }");
        EXPECT_VALUE(at(out.objects[0], "spec", "selector", "matchLabels"), "app: shop");
    }
}

TEST(Inject, KeepsGuaranteedQosClass) {
    const auto is_fixed = [](const std::string& requests) {
        const Output out(deployment() +
                         "          resources: { limits: { cpu: 0.5, memory: 1Gi }, requests: " + requests +
                         " }\n");
        return at(out.sidecar(), "resources", "requests") == at(out.sidecar(), "resources", "limits");
    };
    EXPECT_TRUE(is_fixed("{}"));
    EXPECT_TRUE(is_fixed("{ cpu: 500m, memory: 1024Mi }"));
    EXPECT_FALSE(is_fixed("{ memory: 1G }"));
    EXPECT_TRUE(Output(shop("resources: { limits: { cpu: 200m } }")).sidecar()["resources"].empty());
}

TEST(Inject, PassesForwardingHeadersOnlyIfNoUntrustedClientCanConnect) {
    const auto networks = [](const Output& out) { return out.settings.listeners.at(0).passed_networks; };
    for (const char* network : {"10.0.0.0/8", "100.64.0.0/10", "127.0.0.0/8", "fc00::/7"})
        EXPECT_PART(Output(shop()).file(), network);
    for (const std::string& text :
         {deployment(), shop() + service("{ port: 8000 }", "b") + "  type: NodePort\n",
          shop() + "  type: LoadBalancer\n", shop() + "  externalIPs: [192.0.2.1]\n",
          shop("hostNetwork: true"), replaced(shop(), "8000", "8000, hostPort: 80")}) {
        const Output out(text);
        EXPECT_EQ(networks(out), config::ListenerSettings{}.passed_networks) << text;
        EXPECT_PART(out.notes, "outrider/pass-forwarded");
    }
    EXPECT_PART(Output(annotated(deployment(), "outrider/pass-forwarded: '10.1.0.0/16, fd00::/8'")).file(),
                R"(pass_forwarded = ["10.1.0.0/16", "fd00::/8"])");
}

TEST(InjectShutdown, EachContainerPausesAndKeepsItsTimeAfterSigterm) {
    const Output out(deployment() + "        - { name: proxy }\n");
    for (const Json& container : out.pod()["containers"])
        EXPECT_VALUE(container["lifecycle"], "preStop: { sleep: { seconds: 10 } }");
    EXPECT_EQ(out.pod()["terminationGracePeriodSeconds"], 40);
    EXPECT_EQ(Output(deployment(kNamedPort, "terminationGracePeriodSeconds: 0"))
                  .pod()["terminationGracePeriodSeconds"],
              35);
}

TEST(InjectShutdown, AShortPauseGrowsAndAnotherHookStays) {
    const auto with = [](const std::string& hook) {
        return Output(deployment("ports: [{ containerPort: 80 }]\nlifecycle: { preStop: " + hook + " }"));
    };
    EXPECT_VALUE(with("{ sleep: { seconds: 2 } }").app()["lifecycle"]["preStop"], "sleep: { seconds: 10 }");
    EXPECT_VALUE(with("{ sleep: { seconds: 20 } }").app()["lifecycle"]["preStop"], "sleep: { seconds: 25 }");
    using std::chrono::seconds;
    EXPECT_EQ(with("{ sleep: { seconds: 2 } }").settings.drain.delay, seconds(5));
    EXPECT_EQ(with("{ sleep: { seconds: 20 } }").settings.drain.delay, seconds(20));
    EXPECT_EQ(with("{ exec: { command: [sleep, '7'] } }").settings.drain.delay, seconds(5));
    const Output shell = with("{ exec: { command: [/bin/sh, -c, 'sleep 25; quit'] } }");
    EXPECT_EQ(shell.settings.drain.delay, seconds(20));
    EXPECT_FALSE(shell.says("preStop"));
    EXPECT_TRUE(with("{ exec: { command: [sh, -c, 'sleep 25 & quit'] } }").says("preStop"));
    const Output own = with("{ exec: { command: [quit] } }");
    EXPECT_VALUE(own.app()["lifecycle"]["preStop"], "exec: { command: [quit] }");
    EXPECT_TRUE(own.says("must wait 10 s"));
}

TEST(InjectKeys, TheSecretsUrlChoosesTheStore) {
    Output out(shop("", "replicas: 3"), {.keys_secret = "keys"});
    EXPECT_VALUE(out.variable("KEYS_URL")["valueFrom"], "secretKeyRef: { name: keys, key: url }");
    EXPECT_TRUE(out.says("read from key url of Secret keys"));
    EXPECT_FALSE(out.says("twice"));
    out.load("rediss://keys");
    EXPECT_EQ(out.settings.stores.at(0).kind, config::StoreKind::kRedis);
    out.load("postgres://keys/shop");
    EXPECT_EQ(out.settings.stores.at(0).kind, config::StoreKind::kPostgres);
}

std::string key_namespace(const std::string& text, const std::string& option = "") {
    return Output(text, {.keys_secret = "keys", .service = option})
        .settings.routes.at(0)
        .idempotency.value()
        .key_namespace;
}

TEST(InjectKeys, TheKeysBelongToThePodsNamespaceAndItsService) {
    EXPECT_EQ(key_namespace(shop() + service("{ name: metrics, port: 9090 }", "metrics")), "prod.shop");
    EXPECT_EQ(key_namespace(replaced(shop(), "shop }   # stays", "canary }")), "prod.shop");
    const Output first(shop(), {.keys_secret = "keys"});
    Json canary = first.objects[0];
    canary["metadata"]["name"] = "canary";
    EXPECT_EQ(Output(canary.dump()).file(), first.file());
    EXPECT_EQ(key_namespace(replaced(first.text, "name: shop", "name: red-shop")), "prod.red-shop");
}

TEST(InjectKeys, NoServiceOrSeveralNeedAName) {
    for (const std::string& text : {deployment(), shop() + service("{ port: 8000 }", "second")}) {
        EXPECT_PART(refusal(text, {.keys_secret = "keys"}), "--service NAME");
        EXPECT_EQ(refusal(text), "no refusal");
        EXPECT_EQ(key_namespace(text, "pay"), "prod.pay");
        EXPECT_EQ(key_namespace(annotated(text, "outrider/service: pay")), "prod.pay");
    }
}

TEST(InjectKeys, TheOptionDoesNotJoinTwoApplications) {
    EXPECT_PART(refusal(shop() + "---\n" + replaced(shop(), "shop", "mail"), {.service = "shop"}),
                "would share idempotency keys");
    EXPECT_EQ(
        key_namespace(shop() + "---\n" + replaced(deployment(kNamedPort), "name: shop", "name: new"), "pay"),
        "prod.pay");
}

TEST(InjectKeys, TheKeyComesFromTheOptionOrFromTheSecret) {
    const auto key = [](const std::string& more, const std::string& option) {
        return Output(shop() + more, {.keys_secret = option})
            .variable("KEYS_URL")["valueFrom"]["secretKeyRef"]["key"];
    };
    const std::string secret = "---\nkind: Secret\nmetadata: { name: keys }\nstringData:\n  REDIS_URL: x\n";
    EXPECT_EQ(key("", "keys/uri"), "uri");
    EXPECT_EQ(key(secret, "keys"), "REDIS_URL");
    EXPECT_NE(refusal(deployment() + secret + "  b: y\n", {.keys_secret = "keys"}).find("keys/KEY"),
              std::string::npos);
}

TEST(InjectKeys, AStoreForOneSidecarAmongSeveralNeedsAcceptLoss) {
    const std::string scaler =
        "---\nkind: HorizontalPodAutoscaler\nspec: { scaleTargetRef: { name: shop }, maxReplicas: 4 }\n";
    const std::string two = deployment(kNamedPort, "", "replicas: 2");
    const InjectOptions memory{
        .changes =
            "[store.s]\nkind = \"memory\"\n\n[[route]]\nname = \"app\"\nidempotency = { store = \"s\" }\n"};
    InjectOptions accepting = memory;
    accepting.accept_loss = true;
    for (const std::string& text :
         {two, deployment() + scaler, replaced(deployment(), "Deployment", "DaemonSet")}) {
        EXPECT_PART(refusal(text, memory), "add --accept-loss");
        EXPECT_EQ(Output(text, accepting).settings.routes.at(0).idempotency.value().store, "s");
    }
    EXPECT_FALSE(Output(deployment(kNamedPort, "", "replicas: 1"), memory).says("twice"));
    EXPECT_EQ(refusal(annotated(two, "outrider/accept-loss: 'true'"), memory), "no refusal");
    EXPECT_PART(refusal(annotated(two, "outrider/accept-loss: 'false'"), accepting), "its own key store");
    EXPECT_PART(refusal(annotated(two, "outrider/accept-loss: true"), memory), "in quotes");

    const std::string log = "idempotency.store = 's'\n[store.s]\nkind = 'log'\npath = '/k'\n";
    const std::string custom = two + config_map(custom_config("[::]:81", "[::1]:80", log));
    EXPECT_PART(refusal(custom, {.config = "own"}), "its own key store, named `s`");
    EXPECT_EQ(refusal(custom, {.config = "own", .accept_loss = true}), "no refusal");
}

TEST(InjectAgain, KeepsEarlierOptionsUnlessNewOnesReplaceThem) {
    const Output first(shop(), {.image = "a:1", .keys_secret = "keys", .exec = true});
    const Output second(first.text, {.image = "a:2", .leader = true});
    EXPECT_EQ(second.text, replaced(first.text, "a:1", "a:2"));
    EXPECT_EQ(Output(first.text, {.keys_secret = "other"}).text,
              replaced(first.text, "ame: keys", "ame: other"));
    EXPECT_PART(Output(first.text, {.keys_secret = "other"}).notes,
                "its idempotency keys are in the key store of Secret keys");
}

TEST(InjectAgain, IncrementalOptionsGiveTheSameSidecar) {
    const std::string text = deployment(
                                 "ports: [{ name: http, containerPort: 8080 }]\n"
                                 "readinessProbe: { httpGet: { path: /up, port: http } }") +
                             service("{ port: 80, targetPort: http }");
    const Output steps(Output(Output(text).text, {.leader = true}).text, {.exec = true});
    const Output once(text, {.exec = true});
    EXPECT_EQ(steps.file(), once.file());
    EXPECT_TRUE(same_value(steps.app(), once.app())) << steps.app().dump();
    EXPECT_TRUE(same_value(steps.sidecar(), once.sidecar()));
}

TEST(InjectAgain, FollowsAPortThatHasChanged) {
    const Output out(replaced(Output(deployment()).text, "containerPort: 8000", "containerPort: 8080"));
    EXPECT_EQ(out.settings.clusters.at(0).endpoints.at(0).port, 8080);
    EXPECT_EQ(out.settings.listeners.at(0).listen.port, 8081);
    const std::string own = Output(deployment(), {.config = "own"}).text;
    EXPECT_EQ(Output(replaced(own, "containerPort: 8000", "containerPort: 81")).variable("UPSTREAM")["value"],
              "localhost:81");
}

TEST(InjectAgain, UpdatesAnOldSidecarAndKeepsItsConfigMapAndTheUsersAdditions) {
    const Output out(deployment("ports: [{ containerPort: 8000 }]", kOldSidecar));
    EXPECT_VALUE(named(out.pod()["volumes"], "outrider")["configMap"], "name: outrider");
    EXPECT_EQ(out.file(), "");
    EXPECT_EQ(out.sidecar()["image"], "mine/outrider:0.0.9");
    EXPECT_VALUE(out.sidecar()["livenessProbe"]["httpGet"], "{ path: /live, port: 19902 }");
    EXPECT_FALSE(out.sidecar()["livenessProbe"].contains("exec"));
    EXPECT_VALUE(out.sidecar()["startupProbe"]["exec"], "command: [outrider, live]");
    EXPECT_FALSE(out.sidecar()["startupProbe"].contains("httpGet"));
    EXPECT_VALUE(out.sidecar()["resources"], "limits: { memory: 1Gi }");
    EXPECT_FALSE(named(out.sidecar()["volumeMounts"], "identity").is_null());
    EXPECT_NE(out.text.find("value: x }   # my variable"), std::string::npos);
    EXPECT_EQ(out.variable("UPSTREAM")["value"], "127.0.0.1:3000");
}

TEST(Inject, RefusesAnUnknownAnnotation) {
    for (const std::string name : {"outrider/fence", "outrider/exactly_once", "outrider/"}) {
        EXPECT_PART(refusal(annotated(shop(), name + ": /pay"), {.keys_secret = "db"}),
                    "unknown annotation " + name);
        Json workload = Output(deployment()).objects.at(0);
        workload["metadata"]["annotations"][name] = "/pay";
        EXPECT_PART(refusal(workload.dump(), {.no_keys = true}), "unknown annotation " + name);
    }
    EXPECT_PART(refusal(annotated(shop(), "outrider/upstraem: 'localhost:1'"), {.no_keys = true}),
                "did you mean 'upstream'?");
    EXPECT_EQ(refusal(annotated(shop(), "example.com/outrider: x"), {.keys_secret = "db"}), "no refusal");
}

TEST(Inject, RefusesAPodAnnotationThatIsOnlyOnTheWorkload) {
    Json workload = Output(deployment()).objects.at(0);
    workload["metadata"]["annotations"]["outrider/upstream"] = "localhost:8000";
    EXPECT_PART(refusal(workload.dump(), {.no_keys = true}), "move it to the pod template");
    workload["spec"]["template"]["metadata"]["annotations"]["outrider/upstream"] = "localhost:8000";
    EXPECT_EQ(refusal(workload.dump(), {.no_keys = true}), "no refusal");
}

TEST(InjectAgain, WrapsANewCommandAndKeepsTheHealthCheck) {
    Json workload =
        Output(deployment("readinessProbe: { httpGet: { port: 80 } }"), {.exec = true}).objects[0];
    workload["spec"]["template"]["spec"]["containers"][0]["command"] = Json::array({"other"});
    const Output out(workload.dump());
    EXPECT_EQ(out.app()["command"][1], "exec");
    EXPECT_EQ(out.settings.clusters.at(0).health->kind, config::HealthKind::kHttp);
}

TEST(InjectAgain, KeepsAFileThatWasEdited) {
    const std::string edited = replaced(Output(deployment()).text, "[admin]", "[admin] # mine");
    EXPECT_EQ(Output(edited).text, edited);
    EXPECT_NE(refusal(edited, {.leader = true}).find("the edited annotation"), std::string::npos);
}

TEST(InjectGitOps, TheOutputHasNoVariableThatEnvsubstWouldReplace) {
    const Output out(shop(), {.keys_secret = "keys", .exec = true});
    EXPECT_EQ(out.text.find('$'), std::string::npos);
    EXPECT_EQ(out.settings.node.name, "shop-1");

    const std::string edited = replaced(out.text, "[store.keys]", "[store.keys] # mine");
    EXPECT_PART(Output(edited).file(), "# mine");
}

TEST(InjectGitOps, AVariableInAProbeIsReplacedInTheHealthCheckToo) {
    const Output out(deployment("readinessProbe: { httpGet: { port: 80, path: '/${BASE}/up' } }"),
                     {.leader = true});
    EXPECT_EQ(out.settings.clusters.at(0).health->path, "/${BASE}/up");
    EXPECT_EQ(Output(replaced(out.text, "${BASE}", "v2")).settings.clusters.at(0).health->path, "/v2/up");
}

TEST(InjectGitOps, NoToolPrunesWhatTheRunningPodsNeedForTheirLease) {
    const Output out(shop(), {.leader = true});
    for (const char* kind : {"ServiceAccount", "Role", "RoleBinding"}) {
        EXPECT_VALUE(at(out.object(kind), "metadata", "annotations"), R"(
helm.sh/resource-policy: keep
kustomize.toolkit.fluxcd.io/prune: disabled
argocd.argoproj.io/sync-options: Prune=false
argocd.argoproj.io/compare-options: IgnoreExtraneous)");
    }
}

TEST(InjectGitOps, TheValueOfASecretIsCopiedNowhere) {
    const std::string secret = "---\nkind: Secret\nmetadata: { name: keys }\nstringData: { url: hidden }\n";
    const Output out(shop() + secret, {.keys_secret = "keys"});
    EXPECT_EQ(out.text, Output(shop(), {.keys_secret = "keys"}).text + secret);
    EXPECT_PART(out.notes, "Secret/keys: unchanged; remove it from");
    EXPECT_FALSE(out.says("hidden"));
}

TEST(InjectConfig, MountsTheConfigMapAndSaysWhatAnUnknownFileMustDo) {
    const Output out(Output(deployment("ports: [{ containerPort: 8080 }]")).text, {.config = "own"});
    EXPECT_VALUE(named(out.pod()["volumes"], "outrider"), "{ name: outrider, configMap: { name: own } }");
    EXPECT_EQ(out.file(), "");
    EXPECT_TRUE(out.says("must listen on port 8081")) << out.notes;
}

TEST(InjectConfig, AnEndpointAtTheWildcardAddressIsTheApplication) {
    const Output out(deployment("ports: [{ containerPort: 8000 }, { name: http, containerPort: 8080 }]") +
                         service("{ port: 8080 }") +
                         config_map(custom_config("0.0.0.0:7000", "0.0.0.0:8080", "")),
                     {.config = "own"});
    EXPECT_VALUE(out.sidecar()["ports"], "[{ name: http, containerPort: 7000 }]");
    EXPECT_EQ(out.target(), "http");
}

TEST(InjectConfig, TakesBothPortsAndTheDrainFromTheFile) {
    const Output out(
        deployment("ports: [{ containerPort: 8000 }, { name: http, containerPort: 8080 }]") +
            service("{ port: 8080 }") +
            config_map(custom_config("0.0.0.0:7000", "127.0.0.1:8080", "[drain]\ndelay = '20s'\n")),
        {.config = "own"});
    EXPECT_VALUE(out.sidecar()["ports"], "[{ name: http, containerPort: 7000 }]");
    EXPECT_EQ(out.variable("OUTRIDER_PORT")["value"], "7000");
    EXPECT_EQ(out.target(), "http");
    EXPECT_EQ(at(out.app(), "lifecycle", "preStop", "sleep", "seconds"), 25);
}

TEST(InjectConfig, TheProbesAvoidThePortsOfTheFile) {
    const Output out(shop() + config_map(custom_config("[::]:19902", "${UPSTREAM}")), {.config = "own"});
    EXPECT_EQ(out.variable("OUTRIDER_PROBE_PORT")["value"], "19903");
    EXPECT_EQ(at(out.sidecar(), "readinessProbe", "httpGet", "port"), 19903);
}

TEST(InjectConfig, RefusesAFileThatTakesAPortOfThePod) {
    for (const std::string port : {"8080", "9901"}) {
        const std::string text = deployment("ports: [{ containerPort: " + port + " }]") +
                                 config_map(custom_config("0.0.0.0:8080", "${UPSTREAM}"));
        EXPECT_NE(refusal(text, {.config = "own"}).find("port " + port + " is used both by the pod"),
                  std::string::npos);
    }
}

TEST(InjectConfig, OtherOptionsNeedTheirLinesInTheFile) {
    const InjectOptions options{.config = "own", .keys_secret = "keys", .exec = true};
    const auto with = [](const std::string& rest) {
        return deployment() + config_map(custom_config("[::]:${OUTRIDER_PORT}", "${UPSTREAM}", rest));
    };
    const std::string tables =
        "[node]\nservice = 'shop'\naddress = '${POD_IP}'\n[leadership.shop]\nbackend = 'kubernetes'\nstandby "
        "= 'cold'\n"
        "[store.keys]\nkind = 'postgres'\nurl = '${KEYS_URL}'\n";
    const std::string guard = "leader_guard = 'shop'\n";
    const std::string store = "idempotency.store = 'keys'\n";
    for (const std::string& text : {with(""), with(guard + tables), with(store + tables)})
        EXPECT_NE(refusal(text, options).find("leader_guard = \"shop\""), std::string::npos) << text;
    const Output out(with(guard + store + tables), options);
    EXPECT_FALSE(out.object("Role").is_null());
    // The sum of drain.delay, drain.timeout, the stop timeout (the pod's original grace period) and a margin.
    EXPECT_EQ(out.pod()["terminationGracePeriodSeconds"], 5 + 25 + 30 + 5);
    const Output unseen(deployment(), options);
    EXPECT_TRUE(unseen.says("new pods will not become ready") && unseen.says("leader_guard = \"shop\""))
        << unseen.notes;
    EXPECT_EQ(unseen.variable("OUTRIDER_GUARD")["value"], "shop");
    // The first injection checked the options, so updating the image does not need the ConfigMap.
    EXPECT_TRUE(inject(out.objects[0].dump(), {.image = "a:2"}).ok());
}

}  // namespace
}  // namespace outrider::cli::injection
