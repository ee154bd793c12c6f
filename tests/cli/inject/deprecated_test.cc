// Manifests from 0.9. integration/formats/test_upgrade.py also injects the output of that release's binary.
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

}  // namespace
}  // namespace outrider::cli::injection
