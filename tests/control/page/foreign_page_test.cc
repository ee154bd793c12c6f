#include "control/page/foreign_page.h"

#include <vector>

#include <gtest/gtest.h>

namespace outrider::page::foreign_page_test {
namespace {

constexpr NamedField kBrowser{"User-Agent", "Mozilla/5.0"};
constexpr NamedField kSameOrigin{"origin", "http://a.example:2379"};

bool refused(const std::vector<NamedField>& fields, RequestOrigin visit = {}) {
    visit.authority = "a.example:2379";
    visit.fields = fields;
    return is_for_foreign_page(visit);
}

TEST(ForeignPage, CrossOriginRequestsAreRefused) {
    for (const char* origin : {"http://b.example:2379", "http://a.example:80", "null", ""})
        EXPECT_TRUE(refused({kSameOrigin, {"Origin", origin}}, {.host_trusted = true})) << origin;
    EXPECT_TRUE(refused({{"Sec-Fetch-Site", "cross-site"}}, {.host_trusted = true}));
    EXPECT_FALSE(refused({kSameOrigin, kBrowser}, {.host_trusted = true}));
}

TEST(ForeignPage, DnsRebindingIsRefused) {
    EXPECT_TRUE(refused({kSameOrigin}));
    EXPECT_TRUE(refused({kBrowser}));
}

TEST(ForeignPage, OtherClientsMayUseAnyName) {
    EXPECT_FALSE(refused({{"sec-fetch-mode", "cors"}, {"user-agent", "node"}}));
    EXPECT_FALSE(refused({{"User-Agent", "Mozilla/5.0 (Linux) PowerShell/7.4"}}));
    EXPECT_FALSE(refused({kBrowser}, {.probe = true}));
}

}  // namespace
}  // namespace outrider::page::foreign_page_test
