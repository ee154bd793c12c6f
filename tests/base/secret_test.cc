#include "base/secret.h"

#include <gmock/gmock.h>

#include "base/sha256.h"

namespace outrider::secret_test {
namespace {

using Secrets = std::vector<std::string>;

TEST(Secret, StripsOnlyTrailingNewlines) {
    EXPECT_EQ(bare_secret(" a\nb \r\n"), " a\nb ");
    EXPECT_EQ(bare_secret("\n"), "");
    EXPECT_EQ(bare_url("redis://host\n"), "redis://host");
    EXPECT_EQ(bare_url("postgres://me:sesame\n@host/shop\n"), "postgres://me:sesame@host/shop");
}

TEST(Secret, MatchesWithOrWithoutTrailingNewline) {
    const Secrets spellings{"d", "d\n", "d\r\n"};
    for (const std::string& said : spellings) {
        const std::string proofs = proofs_of(Secrets{"a\n", "b\n", "c\n", said}, "text");
        for (const std::string& known : spellings)
            EXPECT_TRUE(share_a_proof(proofs, proofs_of(Secrets{known}, "text")));
        EXPECT_FALSE(share_a_proof(proofs, proofs_of(Secrets{"d "}, "text")));
    }
}

}  // namespace
}  // namespace outrider::secret_test
