#include "proxy/leadership/member_credentials.h"

#include "base/sha256.h"
#include "base/tls/preshared_key.h"
#include "control/leadership/announcement.h"

namespace outrider::proxy {

std::string member_password(const std::string& group, const std::vector<std::string>& secrets) {
    return proofs_of(secrets, "outrider member " + group);
}

MemberCredentials::MemberCredentials(const config::LeadershipSettings& group)
    : group_(group.name), uses_tls_(group.tls != tls::Mode::kOff), secrets_(group.secrets) {}

bool MemberCredentials::use_shared_secret(const std::string& secret) {
    return !secret.empty() && use_secrets({secret});
}

bool MemberCredentials::use_secrets(const std::vector<std::string>& secrets) {
    if (secrets.empty() || secrets == secrets_) return false;
    secrets_ = secrets;
    return true;
}

std::string MemberCredentials::announcement() const {
    return uses_tls_ ? leadership::announce_secrets(secrets_) : std::string(leadership::kAnnouncedPlainText);
}

std::vector<tls::PresharedKey> MemberCredentials::accepted_keys(const std::string& self) const {
    std::vector<tls::PresharedKey> keys;
    keys.reserve(secrets_.size());
    for (const std::string& secret : secrets_)
        keys.push_back(tls::member_key(secret, group_, self));
    return keys;
}

std::optional<MemberEndpoint> MemberCredentials::endpoint_of(const leadership::Leader& member,
                                                             const config::HostPort& address) const {
    MemberEndpoint out{.address = address};
    if (!uses_tls_ || !leadership::announces_tls(member.announcement)) return out;
    if (secrets_.empty()) return std::nullopt;
    out.key = tls::member_key(leadership::common_secret(member.announcement, secrets_), group_, member.name);
    return out;
}

}  // namespace outrider::proxy
