#include "filters/idempotency/rules/key_disposition.h"

#include <optional>
#include <vector>

#include <fmt/format.h>
#include <gtest/gtest.h>

#include "base/http/grpc.h"

namespace outrider::idempotency::key_disposition_test {
namespace {

using enum OwnerEvent;
using enum KeyPolicy;
using State = KeyDisposition::State;

constexpr KeyPolicy kPolicies[] = {kAtMostOnce, kReexecute, kExactlyOnce, kDeduplicated, kWebhook, kContent};

struct Case {
    OwnerEvent event;
    OwnerResponse response;
    KeyPolicy policy;
    unsigned flags;
    std::optional<KeyDisposition> disposition = disposition_of(event, response, policy);

    bool is(State state) const { return disposition && disposition->state == state; }
    std::string text() const {
        return fmt::format("event {}, policy {}, status {}, gRPC {}, flags {:07b}", static_cast<int>(event),
                           static_cast<int>(policy), response.status, response.grpc_status.value_or(0),
                           flags);
    }
};

void add_cases(std::vector<Case>& cases, int status, std::optional<int> grpc_status) {
    for (unsigned flags = 0; flags < 128; ++flags) {
        const auto has = [flags](int bit) { return (flags >> bit & 1) != 0; };
        const OwnerResponse response{.status = status,
                                     .grpc_status = grpc_status,
                                     .not_executed = has(0),
                                     .in_flight_upstream = has(1),
                                     .other_attempt_sent = has(2),
                                     .shared_error = has(6) && status >= 300,
                                     .is_stream = has(3),
                                     .too_large = has(4),
                                     .changes_cookie = has(5)};
        for (const KeyPolicy policy : kPolicies) {
            for (const OwnerEvent event : {kNotSent, kHead, kEnd, kBrokenOff, kUnwanted}) {
                if (status != 0 || event == kNotSent || event == kBrokenOff)
                    cases.push_back({event, response, policy, flags});
            }
        }
    }
}

std::vector<Case> all_cases() {
    std::vector<Case> cases;
    for (const int status :
         {0, 200, 201, 204, 301, 302, 303, 307, 400, 401, 408, 409, 429, 499, 500, 503, 504})
        add_cases(cases, status, {});
    for (std::size_t code = 0; code < grpc::kCodes; ++code)
        add_cases(cases, 200, grpc::status_for(static_cast<grpc::Code>(code)));
    return cases;
}

TEST(KeyDisposition, KeyIsReleasedOnlyByProofOrByASetting) {
    for (const Case& one : all_cases()) {
        if (!one.is(State::kFreed)) continue;
        const bool listed = one.response.not_executed && !one.response.other_attempt_sent;
        const bool by_setting = listed || one.response.in_flight_upstream || one.policy == kContent;
        ASSERT_TRUE(one.event == kNotSent || by_setting) << one.text();
    }
}

TEST(KeyDisposition, KeyIsCompletedOnlyByAServiceResponse) {
    for (const Case& one : all_cases()) {
        if (!one.is(State::kDone)) continue;
        const OwnerResponse& response = one.response;
        const bool whole = one.event == kEnd && response.grpc_status != 499 && response.grpc_status != 504;
        const bool content_head = one.policy == kContent && response.status >= 200 && response.status < 400;
        ASSERT_TRUE(whole || content_head) << one.text();
        if (one.disposition->replay != KeyDisposition::Replay::kResponse) continue;
        ASSERT_TRUE(whole && !response.too_large && one.policy != kWebhook) << one.text();
    }
}

TEST(KeyDisposition, BatchWideErrorIsNeverStoredUnderAClientKey) {
    for (const Case& one : all_cases())
        ASSERT_FALSE(one.response.shared_error && one.policy != kContent && one.is(State::kDone))
            << one.text();
    EXPECT_EQ(disposition_of(kHead, {.status = 429, .not_executed = true, .shared_error = true}, kAtMostOnce)
                  ->state,
              State::kFreed);
}

TEST(KeyDisposition, EachEndDecidesAndOnlyStreamsAreClosed) {
    for (const Case& one : all_cases()) {
        ASSERT_TRUE(one.disposition || one.event == kHead || one.event == kUnwanted) << one.text();
        ASSERT_FALSE(one.disposition && one.event == kUnwanted && !one.response.is_stream) << one.text();
        ASSERT_TRUE(one.event != kNotSent || one.is(State::kFreed)) << one.text();
        ASSERT_FALSE(one.policy == kContent && one.is(State::kUnknown)) << one.text();
    }
}

TEST(KeyDisposition, ARedirectBindsOnlyItsOwnCredentialsIfAMarkCanOverruleThat) {
    EXPECT_TRUE(disposition_of(kEnd, {.status = 302}, kExactlyOnce)->rejected);
    EXPECT_EQ(
        disposition_of(kEnd, {.status = 302}, kAtMostOnce),
        (KeyDisposition{.state = State::kDone, .replay = KeyDisposition::Replay::kResponse, .status = 302}));
}

TEST(KeyDisposition, ServerErrorFollowsThePolicyTable) {
    for (const KeyPolicy policy : kPolicies) {
        // Request::not_executed() is true for each error of a webhook.
        const State state =
            disposition_of(kEnd, {.status = 500, .not_executed = policy == kWebhook}, policy)->state;
        EXPECT_EQ(state == State::kFreed, rules_of(policy).on_server_error == PolicyRules::kFreeKey);
        EXPECT_EQ(state == State::kUnknown, rules_of(policy).on_server_error == PolicyRules::kLeaveUnknown);
    }
}

TEST(KeyDisposition, NoServerErrorOfADeduplicatingUpstreamIsStored) {
    for (const Case& one : all_cases()) {
        if (one.policy != kDeduplicated) continue;
        if (one.response.grpc_status.value_or(one.response.status) >= 500) {
            ASSERT_FALSE(one.is(State::kDone)) << one.text();
        } else {
            ASSERT_EQ(one.disposition, disposition_of(one.event, one.response, kAtMostOnce)) << one.text();
        }
    }
}

}  // namespace
}  // namespace outrider::idempotency::key_disposition_test
