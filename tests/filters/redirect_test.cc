// Tests which parts of the request a redirect keeps in its target.
#include "tests/filters/filter_fixture.h"

namespace outrider::filters::redirect_test {
namespace {

using test::OneRequest;

class Redirect : public testing::Test {
  protected:
    Redirect() { one_.route.redirect = config::RedirectSettings{}; }
    config::RedirectSettings& to() { return *one_.route.redirect; }

    std::string location(const std::string& fields) {
        const FilterStatus result = one_.ask(*filter_, "GET /x?q HTTP/1.1\r\n" + fields);
        const auto* response = std::get_if<LocalResponse>(&result);
        return response == nullptr ? "none" : std::string(response->location);
    }

    const std::unique_ptr<const Filter> filter_ = make_route_action();
    OneRequest one_;
};

TEST_F(Redirect, KeepsTheSchemeThatTheClientUsed) {
    to().host = "new.example";
    const std::string secure = "Host: a\r\nX-Forwarded-Proto: https\r\n";
    EXPECT_EQ(location("Host: a\r\n"), "http://new.example/x?q");
    EXPECT_EQ(location(secure), "http://new.example/x?q") << "anybody may say so";
    one_.listener.trust_forwarded = true;
    EXPECT_EQ(location(secure), "https://new.example/x?q");
    EXPECT_EQ(location("Host: a\r\nX-Forwarded-Proto: HTTPS, http\r\n"), "https://new.example/x?q");
    EXPECT_EQ(location("Host: a\r\nX-Forwarded-Proto: javascript\r\n"), "http://new.example/x?q");
    to().scheme = "http";
    EXPECT_EQ(location(secure), "http://new.example/x?q");
}

TEST_F(Redirect, TheDefaultPortOfAnotherSchemeDoesNotStay) {
    to().scheme = "https";
    EXPECT_EQ(location("Host: example.com:80\r\n"), "https://example.com/x?q");
    EXPECT_EQ(location("Host: example.com:443\r\n"), "https://example.com/x?q");
    EXPECT_EQ(location("Host: [::1]:80\r\n"), "https://[::1]/x?q");
    EXPECT_EQ(location("Host: [::80]\r\n"), "https://[::80]/x?q");
    EXPECT_EQ(location("Host: example.com:8080\r\n"), "https://example.com:8080/x?q");
    to().host = "new.example:80";
    EXPECT_EQ(location("Host: a\r\n"), "https://new.example:80/x?q") << "as configured";
}

}  // namespace
}  // namespace outrider::filters::redirect_test
