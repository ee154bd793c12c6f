#include "control/client/wire.h"

#include <charconv>

#include <google/protobuf/util/json_util.h>

#include "base/json/limits.h"
#include "base/sha256.h"
#include "base/tls/options.h"
#include "control/api/errors.h"
#include "control/api/requests.h"
#include "control/client/etcd_advice.h"

namespace outrider::client {

std::string token_field(std::span<const std::string> secrets, tls::Mode mode) {
    if (secrets.empty() || mode == tls::Mode::kSecret) return "";
    // The secrets themselves are never sent. The token lists a proof for each secret: an HMAC of a fixed
    // text, which the node computes too.
    return "Token: " + proofs_of(secrets, api::kTokenText) + "\r\n";
}

v3::Refusal wrong_secret_refusal() {
    const api::HttpResponse response = api::refuse_token(/*missing=*/false);
    return refusal_from(response.status, response.body);
}

bool refuses_secret(const v3::Refusal& refusal) {
    // In etcd's protocol, the field `error` identifies the error, and `message` explains it.
    const bool bad_token =
        refusal.error() == api::kTokenMissing.text || refusal.error() == api::kTokenWrong.text;
    // A real etcd also sends these two errors, but it means a user's credentials, not Outrider's secret. An
    // error from etcd is recognizable, because its `message` begins with `error`.
    const bool from_etcd = refusal.message().starts_with(refusal.error());
    return bad_token && !from_etcd;
}

bool from_json(std::string_view text, google::protobuf::Message& message) {
    // A key takes over 64 bytes of a response, so the largest response that a client accepts has fewer.
    constexpr std::size_t kElementsMax = 1'600'000;
    if (!json::is_within({.values_max = SIZE_MAX, .elements_max = kElementsMax}, text)) return false;
    google::protobuf::util::JsonParseOptions options;
    options.ignore_unknown_fields = true;
    return google::protobuf::util::JsonStringToMessage({text.data(), text.size()}, &message, options).ok();
}

std::uint64_t cluster_id_in(std::string_view response) {
    // A plain text search is safe, because stored data cannot contain this pattern. Keys and values are in
    // base64, and any quotes in other strings are escaped.
    constexpr std::string_view kName = R"("cluster_id":)";
    const std::size_t name = response.find(kName);
    if (name == std::string_view::npos) return 0;
    const std::size_t digits = response.find_first_not_of(" \"", name + kName.size());
    if (digits == std::string_view::npos) return 0;

    std::uint64_t id = 0;
    std::from_chars(response.data() + digits, response.data() + response.size(), id);
    return id;
}

v3::Refusal refusal_from(int http_status, std::string_view body) {
    v3::Refusal refusal;
    if (from_json(body, refusal) && refusal.code() != 0) {
        if (refusal.message().empty()) refusal.set_message(refusal.error());
        if (refusal.error().empty()) refusal.set_error(refusal.message());  // some gateways omit `error`
        refusal.mutable_message()->append(etcd_advice(refusal.message()));
        return refusal;
    }

    refusal.Clear();
    refusal.set_message("the endpoint responded with HTTP status " + std::to_string(http_status) +
                        etcd_advice(body));
    // Outrider's TLS listeners send this body to a client that speaks plain text. Recognizing the body only
    // adds a hint to the message, and does not change how the refusal is handled.
    if (body.starts_with(tls::kPlainTextRefusal))
        refusal.mutable_message()->append(": the endpoint expects TLS");
    return refusal;
}

v3::Refusal refusal_from(const v3::StreamError& error) {
    v3::Refusal refusal;
    refusal.set_code(error.grpc_code());
    refusal.set_error(error.message());
    refusal.set_message(error.message());
    return refusal;
}

AttemptEnd to_attempt_end(int http_status, const v3::Refusal& refusal) {
    return {.http_status = http_status,
            .code = refusal.code(),
            .text = refusal.error(),
            .secret_refused = refuses_secret(refusal)};
}

std::string prefix_end(std::string_view prefix) {
    std::string end(prefix);
    while (!end.empty()) {
        if (static_cast<unsigned char>(end.back()) != 0xff) {
            ++end.back();
            return end;
        }
        end.pop_back();
    }
    return std::string(1, '\0');
}

}  // namespace outrider::client
