// Tests how the facts of keys and responses are stored, now and by earlier releases.
#include "filters/idempotency/rules/facts.h"

#include <gtest/gtest.h>

#include "base/sha256.h"
#include "filters/idempotency/rules/old_records.h"
#include "filters/idempotency/rules/slots.h"

namespace outrider::idempotency::facts_test {
namespace {
using namespace std::string_literals;

constexpr std::string_view kUuid = "3f2c1a9e-7b4d-4c6a-9e21-5d8f0b7a6c43";

KeyedRequest exclusive(const std::string& path) {
    KeyedRequest request;
    request.label.key = kUuid;
    make_exclusive(request, Digest{{1}}, "", "POST", path);
    return request;
}

TEST(KeyFacts, HaveFixedBytes) {
    KeyFacts facts{.sender = 2, .headers = 1, .review = Review::kNeeded, .grpc = true, .wide_slot = 3};
    facts.set_rare({.copy = Digest{{4}},
                    .original = Digest{{5}},
                    .original_is_marked = true,
                    .upload_head = Digest{{6}}});
    const std::string rest(31, '\0');
    const std::string bytes = "\x0d\1\0\0\0\x11\2\0\0\0\0\0\0\0\x19\3\0\0\0\0\0\0\0\x20\2\x28\1\x32\x20\4"s +
                              rest + "\x3a\x20\5" + rest + "\x40\1\x4a\x20\6" + rest;
    EXPECT_EQ(encode_facts(facts), bytes);
    EXPECT_EQ(decode_key_facts(bytes), facts);
    EXPECT_EQ(decode_key_facts(bytes.substr(0, bytes.size() - 1)), std::nullopt);
    EXPECT_EQ(decode_key_facts("\x20\4"), std::nullopt) << "no such review";
}

TEST(KeyFacts, OfLookupsAndTrialsHaveFixedBytes) {
    KeyFacts facts;
    facts.set_rare({.lookup = 1,
                    .ended_after = std::chrono::microseconds(2),
                    .error_repeats = 1,
                    .found = true,
                    .trial = true,
                    .recorded = encode_facts(RecordedValues{{"n", "v"}})});
    const std::string bytes =
        "\x79\1\0\0\0\0\0\0\0\x80\1\2\x88\1\1\x90\1\1\x98\1\1\xa2\1\x08\n\6\n\1n\x12\1v"s;
    EXPECT_EQ(encode_facts(facts), bytes);
    EXPECT_EQ(decode_key_facts(bytes), facts);
}

TEST(KeyFacts, OfTheTimelineHaveFixedBytes) {
    KeyFacts facts{.responded_after = std::chrono::milliseconds(1)};
    facts.set_rare({.resolved_after = std::chrono::milliseconds(2)});
    EXPECT_EQ(encode_facts(facts), "\xa8\1\1\xb0\1\2");
    EXPECT_EQ(decode_key_facts("\xa8\1\1\xb0\1\2"), facts);
}

TEST(KeyFacts, AFactOfALaterReleaseSurvivesAChange) {
    const std::string later = "\xfa\7\5later";
    KeyFacts facts = decode_key_facts(later).value();
    facts.review = Review::kDone;
    EXPECT_EQ(encode_facts(facts), "\x20\3" + later);
}

TEST(Slots, AWideSlotHasAFixedInput) {
    Sha256 hash;
    hash.add(std::string(kUuid) + " POST /pay 0123abcd");
    EXPECT_EQ(wide_slot(kUuid, "POST /pay", "0123abcd"), Digest{hash.finish()}.first_word());
    EXPECT_EQ((Digest{{1, 2, 3, 4, 5, 6, 7, 8, 9}}.first_word()), 0x0102030405060708U);
}

TEST(Slots, ADigestTellsLongPathsApart) {
    const std::string start(128, 'a');
    EXPECT_NE(exclusive(start + "a").facts.wide_slot, exclusive(start + "b").facts.wide_slot);
    EXPECT_EQ(exclusive(start + "a").unscoped_slot, exclusive(start + "b").unscoped_slot);
}

TEST(OldRecords, TheAttributesOfALabelBecomeFacts) {
    const ConvertedLabel converted =
        convert_old_label(kUuid, "id gRPC;h=0000001f;s=00000000000000ab;u=0123abcd;c=" + Digest{{4}}.hex() +
                                     ";o=" + Digest{{5}}.hex() + ";x=1;r=needed POST /pay;h=ff my shop");
    KeyFacts facts{.sender = 0xab,
                   .headers = 0x1f,
                   .review = Review::kNeeded,
                   .grpc = true,
                   .wide_slot = wide_slot(kUuid, "POST /pay;h=ff", "0123abcd")};
    facts.set_rare({.copy = Digest{{4}}, .original = Digest{{5}}, .original_is_marked = true});
    EXPECT_EQ(converted.facts, facts);
    EXPECT_EQ(converted.request, "id gRPC POST /pay;h=ff my shop");
}

TEST(OldRecords, AUuidWithoutAScopeHoldsEachSpellingOfItsPath) {
    EXPECT_EQ(convert_old_label(kUuid, "id HTTP POST /Pay/ shop").facts.wide_slot,
              exclusive("/pay").unscoped_slot);
    EXPECT_EQ(convert_old_label(kUuid, "id").facts, KeyFacts{});
    EXPECT_EQ(convert_old_label("order-1", "id HTTP POST /pay shop").facts, KeyFacts{});
}

TEST(OldRecords, TheMadeUpHeadersOfAResponseBecomeFacts) {
    const Digest digest{{7}};
    const auto converted = [](const std::string& headers) {
        return convert_old_response(std::make_shared<const StoredResponse>(StoredResponse{headers, "body"}));
    };
    const auto both = converted("Created\r\nIdempotent-Replayed: upload " + digest.hex() +
                                " 70000\r\nA: b\r\nOutrider-Recipient: " + digest.hex() + " left\r\n");
    EXPECT_EQ(both->headers, "Created\r\nA: b\r\n");
    EXPECT_EQ(*both->facts,
              (ResponseFacts{UploadDigest{digest, 70'000}, Recipient{.address = digest, .left = true}}));
    EXPECT_EQ(decode_response_facts(encode_facts(*both->facts)), *both->facts);
    EXPECT_EQ(converted("OK\r\nIdempotent-Replayed: upload " + digest.hex() + "\r\n")->facts->upload,
              UploadDigest{digest});
    EXPECT_EQ(converted("OK\r\nA: b\r\nIdempotent-Replayed: upload " + digest.hex() + "\r\n")->facts,
              nullptr);
}

}  // namespace
}  // namespace outrider::idempotency::facts_test
