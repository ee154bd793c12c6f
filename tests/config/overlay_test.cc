#include "config/overlay.h"

#include <gmock/gmock.h>

namespace outrider::config::layers_test {
namespace {

using testing::HasSubstr;

const std::string kTop = "[[listener]]\nname = 'in'\nlisten = '127.0.0.1:80'\n";
const std::string kGroup =
    "[control]\nendpoints = ['q:1']\n[leadership.g]\nbackend = 'control'\nsecret = '${SECRET}'\n";
const std::string kApp = "[[cluster]]\nname = 'app'\nendpoints = ['127.0.0.1:3000']\nhealth = {}\n";
const EnvLookup kEnvironment = [](const std::string&) { return std::string(32, 's'); };

std::string route(const std::string& keys = "") {
    return "[[route]]\nlistener = 'in'\ncluster = 'app'\n" + keys + "\n";
}

// Returns the errors, one a line.
std::string errors(const std::string& own, const std::string& version, bool trial = false) {
    const std::string text = kTop + own + kApp;
    const Settings alone = parse(text, "own", kEnvironment, "host").settings.value();
    const LoadResult joined =
        parse_layers({"own", text}, {"new", version}, trial ? &alone : nullptr, kEnvironment, "host");
    std::string out;
    for (const Diagnostic& found : joined.diagnostics)
        out += found.severity == Diagnostic::Severity::kError ? to_string(found) + "\n" : "";
    EXPECT_EQ(joined.settings.has_value(), out.empty());
    return out;
}

TEST(Layers, AVersionReplacesRoutesAndClustersAndNothingElse) {
    const LoadResult joined =
        parse_layers({"own", "[store.idle]\nkind = 'memory'\n" + kTop + route("name = 'old'") + kApp},
                     {"new", kTop + "[drain]\ndelay = '1s'\n" + route("name = 'fresh'") + kApp}, nullptr,
                     kEnvironment, "host");
    ASSERT_EQ(joined.settings.value().routes.size(), 1U);
    EXPECT_EQ(joined.settings->routes[0].name, "fresh");
    EXPECT_EQ(joined.settings->drain, DrainSettings{});
    ASSERT_EQ(joined.diagnostics.size(), 2U);
    EXPECT_THAT(to_string(joined.diagnostics[0]), testing::StartsWith("own:1:"));
    EXPECT_THAT(to_string(joined.diagnostics[1]), HasSubstr("new:4:2: warning: [drain] differs"));
}

TEST(Layers, AnUnknownKeyNamesItsPlaceAndTheProgramsVersion) {
    EXPECT_EQ(errors(route(), route("zzzzzz = 1") + kApp),
              "new:4:1: route[1].zzzzzz: unknown key; this is outrider " OUTRIDER_VERSION "\n");
    EXPECT_THAT(errors(route(), route() + kApp + "[[routes]]\n"), HasSubstr("did you mean 'route'"));
}

TEST(Layers, AVersionReadsOnlyTheVariablesOfTheOwnRoutes) {
    const std::string own = kGroup + route("headers.request.set = { A = '${TOKEN}' }");
    EXPECT_EQ(errors(own, kGroup + route("headers.request.set = { B = '${TOKEN} $${SECRET}' }") + kApp), "");
    const std::string refused = errors(own, route("timeout = '${SECRET:-1s}'") + kApp);
    EXPECT_THAT(refused, HasSubstr("new:4:11: a version may not read the environment variable SECRET"));
    EXPECT_THAT(refused, testing::Not(HasSubstr("sss")));
}

TEST(Layers, AGuardedEndpointStaysGuarded) {
    const std::string guarded = route("leader_guard = 'g'");
    const std::string health = route("match.path = '/healthz'");
    const std::string writes = route("leader_guard = 'g'\nmatch.methods = ['POST', 'PUT']");
    const std::string alias =
        "[[cluster]]\nname = 'b'\nendpoints = ['localhost:3000']\n[[route]]\nlistener = 'in'\ncluster = "
        "'b'\n";
    const auto unguarded = HasSubstr("reaches 127.0.0.1:3000 without leader_guard");
    EXPECT_EQ(errors(kGroup + health + guarded, health + writes + guarded + kApp), "");
    EXPECT_EQ(errors(kGroup + writes + route(), writes + health + kApp), "");
    EXPECT_THAT(errors(kGroup + guarded, health + guarded + kApp), unguarded);
    for (const char* const host : {"localhost", "LOCALHOST.", "[::ffff:7f00:1]", "[0:0::1]"})
        EXPECT_THAT(errors(kGroup + guarded,
                           std::string(alias).replace(alias.find("localhost"), 9, host) + guarded + kApp),
                    unguarded);
    EXPECT_THAT(errors(kGroup + health + guarded, writes + route() + kApp), unguarded);
    EXPECT_THAT(errors(kGroup + writes + route(), route() + writes + kApp), unguarded);
    EXPECT_THAT(errors(kGroup + writes + route(),
                       route("leader_guard = 'g'\nmatch.methods = ['POST']") + route() + kApp),
                unguarded);
}

TEST(Layers, ARouteWithKeysKeepsItsIdentityDuringATrial) {
    const std::string own = "[store.a]\nkind = 'memory'\n[store.b]\nkind = 'memory'\n" +
                            route("name = 'pay'\nidempotency.store = 'a'");
    EXPECT_EQ(errors(own, route("name = 'pay'\nidempotency = { store = 'a', window = '1h' }") + kApp, true),
              "");
    for (const char* const keys :
         {"name = 'other'\nidempotency.store = 'a'", "name = 'pay'\nidempotency.store = 'b'",
          "name = 'pay'\nidempotency = { store = 'a', scope = ['source'] }", "name = 'pay'"}) {
        EXPECT_THAT(errors(own, route(keys) + kApp, true), HasSubstr("--now allows the change"));
        EXPECT_EQ(errors(own, route(keys) + kApp), "");
    }
}

TEST(Layers, ARouteWithKeysLosesNoRequestDuringATrial) {
    const std::string keys = "name = 'pay'\nidempotency.store = 'a'\nmatch.path_prefix = '/pay'\n";
    const std::string old = route("match.path = '/pay/old'");
    const std::string own = "[store.a]\nkind = 'memory'\n" + old + route(keys);
    EXPECT_EQ(errors(own,
                     old + route("match.path = '/new'") + route("match.methods = ['GET']") + route(keys) +
                         route() + kApp,
                     true),
              "");
    for (const std::string& routes :
         {route("match.path = '/pay/fast'") + route(keys), route() + route(keys),
          route(keys + "match.host = 'a'"), route(keys + "idempotency.header = 'Key'"),
          route(keys + "idempotency.key = ['json:/id']"), route(keys + "idempotency.mode = 'webhook'")})
        EXPECT_THAT(errors(own, routes + kApp, true), HasSubstr("--now allows the change"));
}

TEST(Layers, TheQuorumRequiresAService) {
    const LoadResult loaded = parse(kTop + "[control]\nendpoints = ['q:1']\n", "own", kEnvironment, "host");
    EXPECT_THAT(to_string(loaded.diagnostics.at(0)), HasSubstr("node.service: is required with [control]"));
}

}  // namespace
}  // namespace outrider::config::layers_test
