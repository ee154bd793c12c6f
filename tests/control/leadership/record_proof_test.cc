#include <vector>

#include <gtest/gtest.h>

#include "base/sha256.h"
#include "control/leadership/wire.h"

namespace outrider::leadership::record_proof_test {
namespace {

using Secrets = std::vector<std::string>;
constexpr std::string_view kObject = R"({"node":"a","address":"10.0.0.7:80","token":"5"})";

TEST(RecordProof, NeedsOneSecretInCommon) {
    const std::string record = with_proof(Secrets{"old", "new"}, "g/leader", 7, kObject);
    EXPECT_TRUE(is_proven(Secrets{"old"}, "g/leader", 7, record));
    EXPECT_TRUE(is_proven(Secrets{"newer", "new"}, "g/leader", 7, record));
    EXPECT_FALSE(is_proven(Secrets{"newer"}, "g/leader", 7, record));
    EXPECT_FALSE(is_proven(Secrets{"old"}, "g/leader", 7, kObject));
}

TEST(RecordProof, CoversTheKeyTheLeaseAndEachByte) {
    const Secrets secrets{"secret"};
    const std::string record = with_proof(secrets, "g/1/leader", 7, kObject);
    EXPECT_FALSE(is_proven(secrets, "g/2/leader", 7, record));
    EXPECT_FALSE(is_proven(secrets, "g/1/leader", 8, record));
    for (std::size_t i = 0; i < record.size(); ++i) {
        std::string changed = record;
        changed[i] ^= 1;
        EXPECT_FALSE(is_proven(secrets, "g/1/leader", 7, changed)) << changed;
        EXPECT_FALSE(is_proven(secrets, "g/1/leader", 7, record.substr(0, i))) << i;
        EXPECT_FALSE(is_proven(secrets, "g/1/leader", 7, std::string(record).insert(i, ",\\"))) << i;
    }
}

TEST(RecordProof, LeavesAStatusReadable) {
    for (const bool may_lead : {false, true}) {
        MemberStatus status;
        status.may_lead = may_lead;
        EXPECT_EQ(status_from_json(with_proof(Secrets{"secret"}, "key", 7, status_to_json(status))), status);
    }
}

// Members of other releases verify this proof.
TEST(RecordProof, HasAFixedInput) {
    const Secrets secrets{"secret"};
    EXPECT_EQ(
        with_proof(secrets, "g/leader", 7, R"({"a":1})"),
        R"({"proof":")" + proofs_of(secrets, R"(outrider record 7 8 g/leader","a":1})") + R"(","a":1})");
}

}  // namespace
}  // namespace outrider::leadership::record_proof_test
