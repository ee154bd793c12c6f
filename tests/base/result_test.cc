#include "base/result.h"

#include <cerrno>

#include <fmt/format.h>
#include <gtest/gtest.h>

namespace outrider::result_test {
namespace {

TEST(Error, ContextPrefixesTheMessageAndKeepsTheCode) {
    const Error cause{"bad checksum", Error::Code::kDamaged};
    EXPECT_EQ(cause.with_context("record 7").with_context("store a"),
              (Error{"store a: record 7: bad checksum", Error::Code::kDamaged}));
}

TEST(Error, PropagationToAnotherResultTypeKeepsTheCode) {
    const Result<void> inner = Error{"no lease", Error::Code::kNotFound};
    const Result<std::string> outer = inner.error();
    ASSERT_FALSE(outer);
    EXPECT_EQ(outer.error().code, Error::Code::kNotFound);
}

TEST(Error, ErrnoBecomesASystemError) {
    EXPECT_EQ(errno_error("cannot open a", ENOENT), (Error{"cannot open a: No such file or directory"}));
}

TEST(Error, FormatsAndPrintsAsItsMessage) {
    const Error error{"expected {}"};
    EXPECT_EQ(fmt::format("a: {}", error), "a: expected {}");
    EXPECT_EQ(testing::PrintToString(error), "expected {}");
}

TEST(Error, ErrorMessageIsEmptyForASuccess) {
    EXPECT_EQ(error_message(Result<int>(1)), "");
    EXPECT_EQ(error_message(Result<int>(Error{"too large"})), "too large");
}

}  // namespace
}  // namespace outrider::result_test
