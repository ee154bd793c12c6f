#include "cli/inject/yaml_editor.h"

#include <random>
#include <string>

#include <gtest/gtest.h>

#include "cli/inject/yaml_reader.h"

namespace outrider::cli::yaml_editor_test {
namespace {

// Rewrites `text` to have the values of the YAML string `wanted`. Returns the result or the error.
std::string rewritten(const std::string& text, const std::string& wanted) {
    const auto read = read_yaml(wanted);
    std::vector<Json> documents;
    for (const YamlDocument& document : *read)
        documents.push_back(document.value);
    const Result<std::string> result = rewrite_yaml(text, documents);
    return result ? *result : result.error().message;
}

TEST(YamlEditor, ChangesOnlyTheValueThatDiffers) {
    EXPECT_EQ(rewritten("# Bäcker €\na: 'x'  # stays\nb: 80   # too\n", "{b: http, a: x}"),
              "# Bäcker €\na: 'x'  # stays\nb: http   # too\n");
}

TEST(YamlEditor, AppendsKeysAndKeepsCommentsWithTheirLines) {
    EXPECT_EQ(rewritten("a:\n    b: 1 # one\n# about c\nc: 2", "{a: {b: 1, d: [x]}, c: 2, e: 'no'}"),
              "a:\n    b: 1 # one\n    d: [x]\n# about c\nc: 2\ne: \"no\"");
    EXPECT_EQ(rewritten("l: # list\n# about b\n- name: b\n", "l: [{name: a}, {name: b}, {name: c}]"),
              "l: # list\n- { name: a }\n# about b\n- name: b\n- { name: c }\n");
}

TEST(YamlEditor, RemovesTheFirstTheMiddleAndTheLastKey) {
    const std::string block = "l:\n- a: 1\n  b:\n    x: 2\n  c: 3\n";
    EXPECT_EQ(rewritten(block, "l: [{b: {x: 2}, c: 3}]"), "l:\n- b:\n    x: 2\n  c: 3\n");
    EXPECT_EQ(rewritten(block, "l: [{a: 1, c: 3}]"), "l:\n- a: 1\n  c: 3\n");
    EXPECT_EQ(rewritten(block, "l: [{a: 1, d: 4}]"), "l:\n- a: 1\n  d: 4\n");
    const std::string flow = "m: { a: 1, b: 2, c: 3 }\n";
    EXPECT_EQ(rewritten(flow, "m: {b: 2, c: 3}"), "m: { b: 2, c: 3 }\n");
    EXPECT_EQ(rewritten(flow, "m: {a: 1, c: 3}"), "m: { a: 1, c: 3 }\n");
    EXPECT_EQ(rewritten(flow, "m: {a: 1, d: 4}"), "m: { a: 1, d: 4 }\n");
}

TEST(YamlEditor, WritesJsonIntoJson) {
    EXPECT_EQ(rewritten("{\n  \"a\": [\"x\"]\n}\n", "{a: [w, x], b: {c: d}}"),
              "{\n  \"a\": [\"w\", \"x\"],\n  \"b\": {\n    \"c\": \"d\"\n  }\n}\n");
}

TEST(YamlEditor, WritesSeveralLinesAsABlockWithTheFilesLineEnds) {
    EXPECT_EQ(
        rewritten("a:\r\n  b: |\r\n    old\r\n\r\nc:\r\n", "{a: {b: \"x\\n\\nz\\n\"}, c: [1]}\n---\nd: 1"),
        "a:\r\n  b: |\r\n    x\r\n\r\n    z\r\n\r\nc: [1]\r\n---\r\nd: 1\r\n");
}

TEST(YamlEditor, KeepsTheValueOfAnAliasWhoseAnchorChanges) {
    EXPECT_EQ(rewritten("a: &x { p: 1 }\nb: *x\nc: *x\n", "{a: {p: 2}, b: {p: 1}, c: {p: 2}}"),
              "a: &x { p: 2 }\nb: { p: 1 }\nc: { p: 2 }\n");
    EXPECT_EQ(rewritten("a: &x { p: 1 }\nb:\n  <<: *x\n", "{a: {p: 1}, b: {p: 2}}"),
              "a: &x { p: 1 }\nb:\n  <<: *x\n  p: 2\n");
}

TEST(YamlEditor, RefusesWhatItCannotWrite) {
    EXPECT_EQ(rewritten("a: &x { p: 1 }\nb: { <<: *x, q: 1 }\n", "{a: {p: 1}, b: {q: 1}}").substr(0, 31),
              "1:1: cannot edit this YAML in p");
}

TEST(YamlReader, BoundsDepthAndAliases) {
    EXPECT_NE(read_yaml(std::string(200, '[')).error().message.find("nested more than 100"),
              std::string::npos);
    std::string text = "a0: &a0 " + std::string(1000, 'x') + "\n";
    for (int i = 1; i < 30; ++i) {
        const std::string last = "*a" + std::to_string(i - 1);
        text += "a" + std::to_string(i) + ": &a" + std::to_string(i) + " [" + last + ", " + last + "]\n";
    }
    EXPECT_NE(read_yaml(text).error().message.find("aliases expand to too many"), std::string::npos);
}

void change_at_random(Json& value, std::mt19937& random) {
    const Json samples[] = {1,      "on", "a\n\nb\n", Json::array(), {{"k", Json::array({{{"name", "v"}}})}},
                            nullptr};
    const Json& sample = samples[random() % std::size(samples)];
    if (!value.is_structured() || value.empty()) {
        value = sample;
        return;
    }
    const auto child = std::next(value.begin(), static_cast<std::ptrdiff_t>(random() % value.size()));
    enum Change { kErase, kInsert, kDescend };
    constexpr Change kChanges[] = {kErase, kInsert, kDescend, kDescend, kDescend};
    const Change change = kChanges[random() % std::size(kChanges)];
    if (change == kErase) {
        value.erase(child);
    } else if (change == kInsert && value.is_array()) {
        value.insert(child, sample);
    } else if (change == kInsert) {
        value["new" + std::to_string(random() % 3)] = sample;
    } else {
        change_at_random(*child, random);
    }
}

TEST(YamlEditor, ReachesAnyValueFromEachStyle) {
    const std::string text =
        "# top\na:   # why\n  - name: x\n    l:\n    - 1\n    # about 2\n    - - 2\n      - 3\n  -\n"
        "    name: z\n    t: |\n      line\n\n    u: >-\n      folded\nb: { c: [1, { d: 2 }, ], e: }\n"
        "f:\ng: [\n  1,  # one\n  2\n]\nh: |+\n  kept\n\n";
    for (unsigned seed = 0; seed < 500; ++seed) {
        std::mt19937 random(seed);
        Json wanted = read_yaml(text)->front().value;
        for (int i = 0; i < 4; ++i)
            change_at_random(wanted, random);
        const Result<std::string> result = rewrite_yaml(text, {wanted});
        ASSERT_TRUE(result.ok()) << "seed " << seed << ": " << wanted.dump();
        EXPECT_TRUE(result->starts_with("# top\n")) << *result;
    }
}

}  // namespace
}  // namespace outrider::cli::yaml_editor_test
