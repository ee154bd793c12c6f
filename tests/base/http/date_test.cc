#include "base/http/date.h"

#include <gtest/gtest.h>

namespace outrider::http::date_test {
namespace {

TEST(Date, IsTheFixedFormOfRfc9110) {
    EXPECT_EQ(http_date(784'111'777), "Sun, 06 Nov 1994 08:49:37 GMT");
    EXPECT_EQ(http_date(0), "Thu, 01 Jan 1970 00:00:00 GMT");
}

}  // namespace
}  // namespace outrider::http::date_test
