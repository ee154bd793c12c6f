// Tests which cluster a request with [route.ranges] goes to, and which requests must not share a batch.
#include <string>
#include <vector>

#include "filters/routing/key_ranges.h"
#include "tests/filters/filter_fixture.h"

namespace outrider::filters::ranges_test {
namespace {

using Kind = config::Selector::Kind;

TEST(KeyRanges, AKeyBelongsToTheRangeWithTheGreatestLowerBound) {
    const std::vector<std::string> starts = {"", "m", "m2", "\u00e9"};
    const std::pair<std::string_view, std::size_t> rows[] = {{"", 0},
                                                             {"a", 0},
                                                             {"Zebra", 0},
                                                             {"l\xff", 0},
                                                             {"m", 1},
                                                             {"m1999", 1},
                                                             {"m2", 2},
                                                             {"m20", 2},
                                                             {"z", 2},
                                                             {"\xc3", 2},
                                                             {"\u00e9", 3},
                                                             {"\xff", 3},
                                                             {std::string_view("m\0", 2), 1}};
    for (const auto& [key, range] : rows)
        EXPECT_EQ(range_of(starts, key), range) << key;
    EXPECT_EQ(range_of(std::vector<std::string>{""}, "x"), 0u);
}

class RangesFilter : public testing::Test {
  protected:
    void by(config::Selector key) {
        one_.route.ranges = config::RangesSettings{std::move(key), {"", "b", "c", "d"}, {0, 1, 0, 2}};
    }
    // Returns the index of the chosen cluster, or the reason for the rejection.
    std::string choice(const std::string& target, const std::string& fields = "") {
        const FilterStatus result = one_.ask(*filter_, "GET " + target + " HTTP/1.1\r\nHost: h\r\n" + fields);
        if (const auto* refuse = std::get_if<Refuse>(&result)) return std::string(refuse->detail);
        return std::to_string(one_.context.choice);
    }

    const std::unique_ptr<const Filter> filter_ = make_ranges();
    test::OneRequest one_;
};

TEST_F(RangesFilter, ByAHeader) {
    by({Kind::kHeader, "X-Account"});
    EXPECT_EQ(choice("/", "x-account: b7\r\n"), "1");
    EXPECT_EQ(one_.context.range, 1u);
    EXPECT_EQ(choice("/", "X-Account: c7\r\n"), "0");
    EXPECT_EQ(one_.context.range, 2u);
    EXPECT_EQ(choice("/", "X-Account: %64\r\n"), "0");  // headers are not percent-decoded
    const std::string lacks = "The request is missing the header X-Account, which this route requires.";
    EXPECT_EQ(choice("/"), lacks);
    EXPECT_EQ(choice("/", "X-Account:\r\n"), lacks);
    EXPECT_EQ(one_.context.range, std::nullopt);
}

TEST_F(RangesFilter, AForgedHeaderDoesNotChooseTheRange) {
    by({Kind::kHeader, "X-Forwarded-Host"});
    EXPECT_EQ(choice("/", "X-Forwarded-Host: b\r\n"), "2");  // uses the Host, "h"
    one_.listener.trust_forwarded = true;
    EXPECT_EQ(choice("/", "X-Forwarded-Host: b\r\n"), "1");
}

TEST_F(RangesFilter, ByAQueryParameterInAnySpelling) {
    by({Kind::kQuery, "account"});
    for (const char* target : {"/?account=d", "/?x=a&account=%64&y=a", "/?account=d+1", "/?account=%64%201"})
        EXPECT_EQ(choice(target), "2") << target;
    for (const char* target : {"/", "/?account=", "/?account", "/?Account=d"})
        EXPECT_EQ(choice(target),
                  "The request is missing the query parameter account, which this route requires.")
            << target;
    EXPECT_TRUE(choice("/?account=d&account=a").ends_with("Send it exactly once."));
    EXPECT_EQ(choice("/?account=b%zz"), "1");
}

TEST_F(RangesFilter, ByASegmentOfThePathInAnySpelling) {
    by({Kind::kSegment, "", 2});
    for (const char* target :
         {"/accounts/d", "/accounts/d/x?account=a", "/accounts/%64", "/accounts//d", "http://h/accounts/d"})
        EXPECT_EQ(choice(target), "2") << target;
    const std::string missing = "The request path is missing segment 2, which this route requires.";
    for (const char* target : {"/", "/accounts", "/accounts/"})
        EXPECT_EQ(choice(target), missing) << target;
    one_.listener.normalize_path = false;
    EXPECT_EQ(choice("/accounts//d"), missing);
}

TEST_F(RangesFilter, RequestsThatDifferInTheHeaderShareNothing) {
    by({Kind::kHeader, "Via"});  // batching normally ignores Via
    one_.route.batch = config::BatchSettings{.path = "/bulk"};
    const auto group_of = [&](const std::string& value) {
        const std::string fields = " HTTP/1.1\r\nHost: h\r\nVia: " + value + "\r\n";
        (void)one_.ask(*filter_,
                       "POST /" + fields + "Content-Type: application/json\r\nContent-Length: 2\r\n");
        (void)make_batch()->on_request(one_.context);
        EXPECT_FALSE(one_.context.batch_group.empty());
        return std::string(one_.context.batch_group);
    };
    EXPECT_EQ(group_of("a"), group_of("a"));
    EXPECT_NE(group_of("a"), group_of("b"));
}

}  // namespace
}  // namespace outrider::filters::ranges_test
