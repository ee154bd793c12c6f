#include "control/rollout/signatures.h"

#include <algorithm>

#include <fmt/format.h>

#include "base/bytes.h"
#include "base/ed25519.h"

namespace outrider::rollout {
namespace {

// Prefixes each part with its length, so that different lists never produce the same bytes.
std::string framed(const Lines& parts) {
    std::string out;
    for (const std::string& part : parts)
        out += fmt::format("{}:{}", part.size(), part);
    return out;
}

std::string statement(const char* kind, const Keys& keys, const VersionId& id, const std::string& more) {
    return framed(
        {"outrider rollout 1", kind, keys.prefix, keys.service, std::to_string(id.number), id.sha256, more});
}

std::string canary_phase_statement(const Keys& keys, const Next& next) {
    // Never change the word "trial", which is an old name for the canary phase. It is part of the signed
    // statement, which other releases verify.
    return statement("trial", keys, next.id,
                     framed({next.canary_phase ? "" : "now", framed(next.canaries), framed(next.allow)}));
}

bool any_verifies(const Lines& public_keys, const std::string& message, std::string_view signature) {
    return std::ranges::any_of(public_keys,
                               [&](const auto& key) { return ed25519::verify(key, message, signature); });
}

}  // namespace

std::string sign_canary_phase(const std::string& private_key, const Keys& keys, const Next& next) {
    return private_key.empty() ? "" : ed25519::sign(private_key, canary_phase_statement(keys, next));
}

std::string sign_commit(const std::string& private_key, const Keys& keys, const VersionId& id,
                        const std::string& at) {
    return private_key.empty() ? ""
                               : at + "/" + ed25519::sign(private_key, statement("commit", keys, id, at));
}

bool is_signed(const Lines& public_keys, const Keys& keys, const Next& next) {
    return any_verifies(public_keys, canary_phase_statement(keys, next), next.signature);
}

bool is_signed(const Lines& public_keys, const Keys& keys, const Current& commit) {
    std::string_view digits = commit.signature;
    const std::string at(take_until(digits, '/'));
    return any_verifies(public_keys, statement("commit", keys, commit.id, at), digits);
}

}  // namespace outrider::rollout
