#include "filters/idempotency/rules/facts.h"

#include <algorithm>
#include <utility>

#include "filters/idempotency/proto/facts.pb.h"

namespace outrider::idempotency {
namespace {

// A damaged value must not overflow a sum of times.
constexpr std::uint64_t kEndedAfterMicrosMax = std::chrono::years(1) / std::chrono::microseconds(1);

std::chrono::milliseconds stored_millis(std::uint64_t millis) {
    constexpr std::uint64_t kMax = std::chrono::years(20) / std::chrono::milliseconds(1);
    return std::chrono::milliseconds(std::min(millis, kMax));
}

bool parse_facts(google::protobuf::MessageLite& message, std::string_view bytes) {
    return bytes.size() <= KeyFacts::kBytesMax &&
           message.ParseFromArray(bytes.data(), static_cast<int>(bytes.size()));
}

}  // namespace

const RareFacts& KeyFacts::rare() const {
    static const RareFacts none;
    return rare_facts != nullptr ? *rare_facts : none;
}

void KeyFacts::set_rare(RareFacts facts) {
    rare_facts = facts == RareFacts{} ? nullptr : std::make_shared<const RareFacts>(std::move(facts));
}

std::size_t KeyFacts::bytes() const {
    // The shared pointer's control block and the allocator's header take this much.
    constexpr std::size_t kOverheadBytes = 4 * sizeof(void*);
    if (rare_facts == nullptr) return 0;
    return sizeof(RareFacts) + rare_facts->recorded.size() + rare_facts->unknown.size() + kOverheadBytes;
}

bool operator==(const KeyFacts& a, const KeyFacts& b) {
    return a.sender == b.sender && a.headers == b.headers && a.review == b.review && a.grpc == b.grpc &&
           a.field_table == b.field_table && a.redirects_to_result == b.redirects_to_result &&
           a.sender_fields == b.sender_fields && a.wide_slot == b.wide_slot &&
           a.responded_after == b.responded_after && a.rare() == b.rare();
}

std::string encode_facts(const RecordedValues& values) {
    pb::RecordedValues message;
    for (const auto& [name, text] : values) {
        pb::RecordedValues::Value& value = *message.add_values();
        value.set_name(name);
        value.set_text(text);
    }
    return message.SerializeAsString();
}

std::optional<RecordedValues> decode_recorded_values(std::string_view bytes) {
    pb::RecordedValues message;
    if (!parse_facts(message, bytes)) return std::nullopt;
    RecordedValues values;
    for (const pb::RecordedValues::Value& value : message.values())
        values.emplace_back(value.name(), value.text());
    return values;
}

std::string encode_facts(const KeyFacts& facts) {
    pb::KeyFacts message;
    message.set_headers(facts.headers);
    message.set_sender(facts.sender);
    message.set_wide_slot(facts.wide_slot);
    message.set_review(static_cast<std::uint32_t>(facts.review));
    message.set_grpc(facts.grpc);
    message.set_field_table(facts.field_table);
    message.set_redirects_to_result(facts.redirects_to_result);
    message.set_sender_fields(facts.sender_fields);
    message.set_responded_after_millis(static_cast<std::uint64_t>(facts.responded_after.count()));

    const RareFacts& rare = facts.rare();
    if (rare.copy) message.set_copy(std::string(rare.copy->raw()));
    if (rare.original) message.set_original(std::string(rare.original->raw()));
    message.set_original_is_marked(rare.original_is_marked);
    if (rare.upload_head) message.set_upload_head(std::string(rare.upload_head->raw()));
    message.set_cookies(rare.cookies);
    message.set_moved_to(rare.moved_to);
    message.set_lookup(rare.lookup);
    message.set_ended_after_micros(
        static_cast<std::uint64_t>(rare.ended_after / std::chrono::microseconds(1)));
    message.set_error_repeats(rare.error_repeats);
    message.set_found(rare.found);
    message.set_trial(rare.trial);
    if (!rare.recorded.empty()) message.set_recorded(rare.recorded);
    message.set_resolved_after_millis(static_cast<std::uint64_t>(rare.resolved_after.count()));
    return message.SerializeAsString().append(rare.unknown);
}

std::optional<KeyFacts> decode_key_facts(std::string_view bytes) {
    pb::KeyFacts message;
    if (!parse_facts(message, bytes) || message.review() > static_cast<std::uint32_t>(Review::kDone))
        return std::nullopt;
    KeyFacts facts{.sender = message.sender(),
                   .headers = message.headers(),
                   .field_table = static_cast<std::uint8_t>(message.field_table()),
                   .review = static_cast<Review>(message.review()),
                   .grpc = message.grpc(),
                   .redirects_to_result = message.redirects_to_result(),
                   .sender_fields = message.sender_fields(),
                   .wide_slot = message.wide_slot(),
                   .responded_after = stored_millis(message.responded_after_millis())};
    std::string unknown;
    if (const auto& fields = message.GetReflection()->GetUnknownFields(message); !fields.empty())
        fields.SerializeToString(&unknown);
    facts.set_rare({.copy = digest_from(message.copy()),
                    .original = digest_from(message.original()),
                    .original_is_marked = message.original_is_marked(),
                    .upload_head = digest_from(message.upload_head()),
                    .cookies = message.cookies(),
                    .moved_to = message.moved_to(),
                    .lookup = message.lookup(),
                    .ended_after = std::chrono::microseconds(
                        std::min(message.ended_after_micros(), kEndedAfterMicrosMax)),
                    .error_repeats = message.error_repeats(),
                    .found = message.found(),
                    .trial = message.trial(),
                    .recorded = message.recorded(),
                    .resolved_after = stored_millis(message.resolved_after_millis()),
                    .unknown = std::move(unknown)});
    return facts;
}

std::string encode_facts(const ResponseFacts& facts) {
    pb::ResponseFacts message;
    if (facts.upload) {
        message.set_upload(std::string(facts.upload->digest.raw()));
        message.set_upload_is_cut(facts.upload->content_bytes != UploadDigest::kWhole);
        if (message.upload_is_cut()) message.set_upload_content_bytes(facts.upload->content_bytes);
    }
    if (facts.recipient) {
        message.set_recipient(std::string(facts.recipient->address.raw()));
        message.set_recipient_left(facts.recipient->left);
    }
    if (facts.guest) message.set_guest(std::string(facts.guest->raw()));
    return message.SerializeAsString();
}

std::optional<ResponseFacts> decode_response_facts(std::string_view bytes) {
    pb::ResponseFacts message;
    if (!parse_facts(message, bytes)) return std::nullopt;
    ResponseFacts facts;
    if (const std::optional<Digest> upload = digest_from(message.upload())) {
        facts.upload = {*upload,
                        message.upload_is_cut() ? message.upload_content_bytes() : UploadDigest::kWhole};
    }
    if (const std::optional<Digest> address = digest_from(message.recipient()))
        facts.recipient = {*address, message.recipient_left()};
    facts.guest = digest_from(message.guest());
    return facts;
}

}  // namespace outrider::idempotency
