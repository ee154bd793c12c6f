// Manifests from 0.9. integration/formats/test_upgrade.py also injects the output of that release's binary.
#include "cli/inject/file_changes.h"
#include "tests/cli/inject/injection.h"

namespace outrider::cli::injection {
namespace {

TEST(InjectDeprecated, OldAnnotationKeepsItsExactlyOnceRoutes) {
    for (const std::string value : {"'/pay /refund'", "'true'", "'false'"}) {
        const InjectOptions options{.keys_secret = "db", .exactly_once = {.paths = {"/other"}}};
        const Output expected(annotated(shop(), "outrider/exactly-once: " + value), options);
        for (const std::string& also : {std::string(), ", outrider/exactly-once: " + value}) {
            const Output moved(annotated(shop(), "outrider/fence: " + value + also), options);
            EXPECT_TRUE(same_value(moved.pod_template(), expected.pod_template()))
                << "the old annotation was not moved:\n"
                << moved.text;
            EXPECT_PART(moved.notes, "outrider/fence is deprecated");
        }
    }
}

TEST(InjectDeprecated, AnnotationsThatDifferAreRefused) {
    const std::string input = annotated(shop(), "outrider/fence: /pay, outrider/exactly-once: /refund");
    EXPECT_PART(refusal(input, {.keys_secret = "db"}), "outrider/fence and outrider/exactly-once differ");
}

TEST(InjectDeprecated, OldImageIsNotGivenTheNewSpelling) {
    const auto running = [](const std::string& image) {
        return Output(shop(), {.image = image, .keys_secret = "db"}).text;
    };
    InjectOptions options{.keys_secret = "db", .exactly_once = {.paths = {"/pay"}}};
    for (const char* image : {"outrider:0.9.0", "registry:5000/outrider:0.9"})
        EXPECT_PART(refusal(running(image), options), "pass --image");
    for (const char* image : {"outrider:1.0.0", "outrider:10.0.0", "10.0.0.1:5000/outrider"})
        EXPECT_EQ(refusal(running(image), options), "no refusal") << image;

    EXPECT_EQ(refusal(running("outrider:0.9.0"), {.keys_secret = "db"}), "no refusal");
    options.image = "own-build:0.2";
    EXPECT_EQ(Output(running("outrider:0.9.0"), options).sidecar().at("image"), "own-build:0.2");
}

TEST(InjectDeprecated, RouteKeepsItsOwnTtlUnderEitherName) {
    const auto env = [](const std::string& name) -> std::optional<std::string> {
        if (name == "POD_NAME") return "shop-1";
        if (name == "POD_IP") return "fd00::1";
        if (name == "KEYS_URL") return "redis://keys";
        return std::nullopt;
    };
    for (const auto& [of_app, of_pay] : {std::pair{"window", "ttl"}, std::pair{"ttl", "window"}}) {
        const std::string changes =
            std::string("[[route]]\nname = 'pay'\nlistener = 'inbound'\nmatch.path = '/pay'\n") +
            "cluster = 'app'\nidempotency." + of_pay + " = '72h'\n" +
            "[[route]]\nname = 'app'\nidempotency." + of_app + " = '48h'\n";
        SCOPED_TRACE(changes);
        InjectOptions options{.keys_secret = "db"};
        options.changes = *canonical_changes(changes, "shop.toml");
        options.changes_source = {"shop.toml", changes};

        // `window` causes a warning, which Output would reject, so this calls inject() directly.
        const Result<Injected> result = inject(shop(), options);
        ASSERT_TRUE(result.ok()) << "the route's own TTL was refused: " << result.error().message;
        const Json workload = yaml(result->text);
        const std::string file =
            text_of(at(workload, "spec", "template", "metadata", "annotations", "outrider/config"));
        const config::Settings settings = config::parse(file, "sidecar.toml", env, "host").settings.value();
        ASSERT_EQ(settings.routes.size(), 2U);
        for (const config::RouteSettings& route : settings.routes)
            EXPECT_EQ(route.idempotency.value().ttl, std::chrono::hours(route.name == "pay" ? 72 : 48));
    }
}

}  // namespace
}  // namespace outrider::cli::injection
