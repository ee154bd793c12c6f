// Checks that the configuration reference (docs/settings/) shows real
// output and documents every setting. tests/docs/docs.py validates the examples on those pages.
#include <cstdlib>
#include <filesystem>
#include <fstream>
#include <map>
#include <sstream>

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "tests/config/config_helpers.h"
#include "tests/config/reference_tables.h"

namespace outrider::config::docs_test {
namespace {

using testing::HasSubstr;

std::filesystem::path directory() {
    return std::filesystem::path(OUTRIDER_DOCS) / "settings";
}

std::string read_page(const std::string& name) {
    std::ifstream file(directory() / name);
    std::ostringstream text;
    text << file.rdbuf();
    return text.str();
}

// Returns the text of each page of the configuration reference, by file name.
std::map<std::string, std::string> pages() {
    std::map<std::string, std::string> found;
    for (const auto& entry : std::filesystem::directory_iterator(directory())) {
        const std::string name = entry.path().filename().string();
        if (name.ends_with(".md")) found[name] = read_page(name);
    }
    return found;
}

// Returns all pages as one text.
std::string reference() {
    std::string all;
    for (const auto& [name, text] : pages())
        all += text;
    return all;
}

// The contents of the fenced blocks of a language, in order.
std::vector<std::string> blocks(const std::string& text, const std::string& language) {
    std::vector<std::string> out;
    const std::string exactly_once = "```" + language + "\n";
    for (std::size_t at = text.find(exactly_once); at != std::string::npos;
         at = text.find(exactly_once, at)) {
        at += exactly_once.size();
        out.push_back(text.substr(at, text.find("```", at) - at));
    }
    return out;
}

std::string printed(const std::string& file) {
    const EnvLookup none = [](const std::string&) { return std::nullopt; };
    std::string out;
    for (const Diagnostic& d : parse(file, "sidecar.toml", none, "h").diagnostics) {
        out += to_string(d) + "\n";
    }
    return out;
}

TEST(ConfigDocs, TheSmallestFileIsValidAndTheSampleOutputReal) {
    const std::vector<std::string> files = blocks(read_page("README.md"), "toml");
    const std::vector<std::string> errors = blocks(read_page("README.md"), "text");
    const std::vector<std::string> warnings = blocks(read_page("route.md"), "text");
    ASSERT_EQ(files.size(), 2u);
    ASSERT_EQ(errors.size(), 1u);
    ASSERT_EQ(warnings.size(), 1u);
    EXPECT_EQ(printed(files[0]), "");
    EXPECT_EQ(printed(files[1]), errors[0]);
    EXPECT_EQ(printed("[[listener]]\nname = \"in\"\nlisten = \"0.0.0.0:80\"\n\n[[route]]\nname = "
                      "\"everything\"\nlistener = \"in\"\nrespond = {}\n\n[[route]]\nname = \"health\"\n"
                      "listener = \"in\"\nmatch = { path = \"/health\" }\nrespond = {}\n"),
              warnings[0]);
}

TEST(ConfigDocs, TheExamplesOfSharedCallsAreOneValidFile) {
    std::string file = "[[listener]]\nname = \"inbound\"\nlisten = \"127.0.0.1:8080\"\n\n";
    int found = 0;
    for (const std::string& block : blocks(reference(), "toml")) {
        if (block.find("\nbatch ") == std::string::npos && block.find("\npipelining ") == std::string::npos)
            continue;
        file += block + "\n";
        ++found;
    }
    EXPECT_EQ(found, 2);
    EXPECT_EQ(printed(file), "");
}

constexpr std::string_view kRegenerate =
    "OUTRIDER_UPDATE_DOCS=1 BUILD/tests/config/config_test --gtest_filter='ConfigDocs.*'";

// Returns the page with the current table after each "<!-- keys: PATH -->".
std::string with_current_tables(std::string page) {
    for (const auto& [path, table] : reference_tables()) {
        const std::string marker = "<!-- keys: " + path + " -->\n";
        const std::size_t at = page.find(marker);
        if (at == std::string::npos) continue;
        const std::size_t begin = at + marker.size();
        page.replace(begin, page.find("<!-- end of keys -->", begin) - begin, "\n" + table + "\n");
    }
    return page;
}

TEST(ConfigDocs, TheKeyTablesAreThoseOfTheDeclarations) {
    std::string current;
    for (const auto& [name, text] : pages()) {
        const std::string updated = with_current_tables(text);
        if (std::getenv("OUTRIDER_UPDATE_DOCS") != nullptr) std::ofstream(directory() / name) << updated;
        EXPECT_TRUE(read_page(name) == updated)
            << name << " is out of date. Edit config/settings/ instead of the tables, and run this in the "
            << "repository root:\n"
            << kRegenerate;
        current += updated;
    }
    for (const auto& [path, table] : reference_tables()) {
        EXPECT_NE(current.find(table), std::string::npos)
            << "a page of docs/settings/ needs <!-- keys: " << path << " --> and <!-- end of keys -->";
        EXPECT_THAT(table, testing::Not(HasSubstr("|  |\n"))) << "a key of " << path << " has no doc";
    }
}

TEST(ConfigDocs, OverviewLinksToEveryPage) {
    const std::string overview = read_page("README.md");
    for (const auto& [name, text] : pages()) {
        if (name == "README.md") continue;
        EXPECT_THAT(overview, HasSubstr("](" + name + ") |"));
        EXPECT_THAT(blocks(text, "toml"), testing::Not(testing::IsEmpty())) << name << " has no example";
    }
}

TEST(ConfigDocs, EverySettingIsDocumented) {
    const std::string text = reference();
    const LoadResult result = load_file(std::string(OUTRIDER_CORPUS) + "/full.toml");
    ASSERT_TRUE(result.settings);
    const std::string all = to_toml(*result.settings);
    for (const char* section : {"route.retry", "route.rate_limit", "route.fault", "route.idempotency",
                                "route.batch", "cluster.health", "cluster.outlier", "cluster.limits",
                                "cluster.pipelining", "store.local", "store.shared", "store.scratch"}) {
        EXPECT_THAT(all, HasSubstr("[" + std::string(section) + "]"));
    }
    std::istringstream lines(all);
    std::size_t keys = 0;
    for (std::string line; std::getline(lines, line);) {
        const std::size_t equals = line.find(" = ");
        if (equals == std::string::npos) continue;
        ++keys;
        EXPECT_THAT(text, HasSubstr("</a>[`" + line.substr(0, equals) + "`](#"));
    }
    EXPECT_GT(keys, 100u);
}

}  // namespace
}  // namespace outrider::config::docs_test
