#include "control/kubernetes/responses.h"

#include <vector>

#include <gmock/gmock.h>
#include <gtest/gtest.h>

namespace outrider::kubernetes {
namespace {

using testing::ElementsAre;
using testing::EndsWith;
using testing::HasSubstr;
using testing::Not;

const Resource kLedgerLease{"coordination.k8s.io", "leases", "shop", "ledger", "get, update"};

// Feeds the body in pieces of `size` bytes. Returns each event's type, and "end: FAILURE".
std::vector<std::string> read_watch(std::string_view body, std::size_t size = 1) {
    WatchReader reader(kLedgerLease);
    std::vector<std::string> out;
    for (std::size_t at = 0; at < body.size(); at += size) {
        std::string_view piece = body.substr(at, size);
        while (const auto item = reader.next(piece)) {
            const auto* const end = std::get_if<WatchEnd>(&*item);
            out.push_back(end != nullptr ? "end: " + end->failure : std::get<WatchEvent>(*item).type);
            if (end != nullptr) return out;
        }
    }
    return out;
}

TEST(KubernetesReply, NamesTheRuleThatIsMissing) {
    const Reply reply = decode_reply(kLedgerLease, 403,
                                     R"({"message":"User \"system:serviceaccount:shop:a\" cannot get it"})");
    EXPECT_THAT(reply.failure, HasSubstr("system:serviceaccount:shop:a"));
    EXPECT_THAT(reply.failure,
                EndsWith("namespace shop with this rule: { apiGroups: [coordination.k8s.io], "
                         "resources: [leases], resourceNames: [\"ledger\"], verbs: [get, update] }"));
}

TEST(KubernetesReply, SuggestsNoRuleForAQuota) {
    const Reply reply = decode_reply(kLedgerLease, 403, R"({"message":"exceeded quota: leases"})");
    EXPECT_THAT(reply.failure, HasSubstr("exceeded quota"));
    EXPECT_THAT(reply.failure, Not(HasSubstr("Role")));
}

TEST(KubernetesReply, KeepsTheServersTextOnOneShortLine) {
    const Reply reply =
        decode_reply(kLedgerLease, 500, R"({"message":"a\nb)" + std::string(9000, 'c') + "\"}");
    EXPECT_THAT(reply.failure, HasSubstr("(a bc"));
    EXPECT_LT(reply.failure.size(), 500U);
}

TEST(KubernetesReply, ASuccessWithoutAnObjectHasAnUnknownOutcome) {
    EXPECT_EQ(decode_reply(kLedgerLease, 200, "<html>").status, 0);
    EXPECT_EQ(decode_reply(kLedgerLease, 200, "[]").status, 0);
    EXPECT_EQ(decode_reply(kLedgerLease, 201, R"({"a":1})").body["a"], 1);
}

TEST(KubernetesWatch, SplitsAtLineEndsAndSkipsBookmarks) {
    const std::string body = R"({"type":"ADDED","object":{}}
{"type":"BOOKMARK","object":{}}
{"type":"DELETED","object":{}}
{"type":"ERROR","object":{"code":410}}
)";
    for (std::size_t size = 1; size <= body.size(); ++size)
        EXPECT_THAT(read_watch(body, size), ElementsAre("ADDED", "DELETED", "end: "));
}

TEST(KubernetesWatch, EndsAtAnErrorAtGarbageAndAtAnEndlessLine) {
    EXPECT_THAT(read_watch("{\"type\":\"ERROR\",\"object\":{\"code\":500,\"message\":\"x\"}}\n"),
                ElementsAre("end: the API server responded with 500 (x)"));
    EXPECT_THAT(read_watch("[1]\n"), ElementsAre(HasSubstr("invalid")));
    EXPECT_THAT(read_watch(std::string(kObjectBytesMax + 1, ' '), 65536), ElementsAre(HasSubstr("larger")));
}

}  // namespace
}  // namespace outrider::kubernetes
