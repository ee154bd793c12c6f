#include "control/leadership/lease_record.h"

#include <algorithm>
#include <charconv>
#include <string_view>

#include <fmt/format.h>
#include <nlohmann/json.hpp>

#include "base/address.h"
#include "base/json/accessors.h"
#include "base/json/document.h"
#include "base/rfc3339.h"

namespace outrider::leadership {
namespace {

using LeaseJson = nlohmann::json;

constexpr const char* kTokenAnnotation = "outrider/token";
constexpr const char* kAddressAnnotation = "outrider/address";
constexpr const char* kAnnouncementAnnotation = "outrider/announcement";
constexpr const char* kReleasedAnnotation = "outrider/released";
constexpr const char* kSuccessorAnnotation = "outrider/successor";
constexpr const char* kSecretAnnotation = "outrider/secret";
constexpr const char* kWorkloadAnnotation = "outrider/workload";

constexpr std::size_t kProcessDigits = 16;
constexpr std::size_t kLeaseTextMax = 512;
constexpr std::size_t kLeaseSecretMin = 32;
constexpr std::uint64_t kLeaseSecondsMax = 3600;

// Limits how deeply a Lease's JSON may nest, because serializing it is recursive and could overflow the
// stack. The API server's managedFields need about eight levels.
constexpr int kLeaseDepthMax = 32;

bool is_within_depth(const LeaseJson& value, int depth) {
    if (!value.is_structured()) return true;
    return depth > 0 && std::all_of(value.begin(), value.end(), [depth](const LeaseJson& inner) {
               return is_within_depth(inner, depth - 1);
           });
}

// Returns the string under `key`. A long string is truncated rather than ignored, because a Lease whose
// holder has a long identity would otherwise appear to have no holder.
//
// This is not printable_text(), because the result is written back and may be the group's secret. All
// releases must derive the same bytes, and must read them back unchanged.
std::string lease_text(const LeaseJson& object, const char* key) {
    std::string text = json::text_of(json::at(object, key)).substr(0, kLeaseTextMax);
    std::ranges::replace_if(text, [](char c) { return c < ' ' || c > '~'; }, '?');
    return text;
}

template <typename Number>
Number decimal_or_zero(std::string_view text) {
    Number out = 0;
    const auto [end, error] = std::from_chars(text.data(), text.data() + text.size(), out);
    return error == std::errc() && end == text.data() + text.size() ? out : Number{0};
}

void read_lease_address(std::string_view text, LeaseRecord& out) {
    const auto address = split_host_port(text);
    if (!address || address->port == 0 || !is_ip_literal(address->host)) return;
    out.host = address->host;
    out.port = address->port;
}

std::string lease_address(const LeaseRecord& record) {
    return record.port == 0 ? "" : to_string(HostPort{record.host, record.port});
}

// Returns the object under `key`, which is created if it is absent or has another type.
LeaseJson& lease_table(LeaseJson& object, const char* key) {
    LeaseJson& out = object[key];
    if (!out.is_object()) out = LeaseJson::object();
    return out;
}

void set_or_erase(LeaseJson& object, const char* key, const std::string& text) {
    if (text.empty()) {
        object.erase(key);
    } else {
        object[key] = text;
    }
}

// Invalid UTF-8 is replaced, because dump() would otherwise throw.
std::string dump_lease(const LeaseJson& object) {
    return object.dump(/*indent=*/-1, ' ', /*ensure_ascii=*/false, LeaseJson::error_handler_t::replace);
}

}  // namespace

std::string holder_identity(const std::string& node, std::uint64_t process) {
    return fmt::format("{}_{:016x}", node, process);
}

std::string node_of_holder(const std::string& identity) {
    const std::size_t mark = identity.find_last_not_of("0123456789abcdef");
    const bool ours =
        mark != std::string::npos && identity[mark] == '_' && identity.size() - mark - 1 == kProcessDigits;
    return ours ? identity.substr(0, mark) : std::string();
}

std::string workload_of_pod(std::string pod, std::uint64_t suffixes) {
    // Kubernetes truncates a long pod name, and then appends five random characters without a dash. Insert
    // that dash, so that the random characters count as a suffix.
    constexpr std::size_t kTruncatedSize = 58;
    constexpr std::size_t kRandomSize = 5;
    const bool truncated =
        pod.size() == kTruncatedSize + kRandomSize && pod.find('-', kTruncatedSize - 1) == std::string::npos;
    if (truncated) pod.insert(kTruncatedSize, "-");

    for (; suffixes > 0 && pod.rfind('-') != std::string::npos; --suffixes)
        pod.resize(pod.rfind('-'));
    return pod;
}

std::optional<LeaseRecord> decode_lease(const LeaseJson& object) {
    const LeaseJson& metadata = json::at(object, "metadata");
    const LeaseJson& annotations = json::at(metadata, "annotations");
    const LeaseJson& spec = json::at(object, "spec");

    LeaseRecord out;
    out.uid = lease_text(metadata, "uid");
    out.version = lease_text(metadata, "resourceVersion");
    if (out.uid.empty() || out.version.empty() || !is_within_depth(object, kLeaseDepthMax)) return {};

    out.holder = lease_text(spec, "holderIdentity");
    if (const LeaseJson& seconds = json::at(spec, "leaseDurationSeconds"); seconds.is_number_unsigned())
        out.lease = std::chrono::seconds(std::min(seconds.get<std::uint64_t>(), kLeaseSecondsMax));

    out.token = decimal_or_zero<Token>(lease_text(annotations, kTokenAnnotation));
    // Treat a token near the maximum as invalid, because there would be no room for higher tokens.
    if (out.token >= kTokenMax / 4 * 3) out.token = 0;
    read_lease_address(lease_text(annotations, kAddressAnnotation), out);
    if (const std::string text = lease_text(annotations, kAnnouncementAnnotation);
        text.starts_with(out.holder + " "))
        out.announcement = text.substr(out.holder.size() + 1);
    out.released = out.holder.empty() && lease_text(annotations, kReleasedAnnotation) == out.uid;
    out.successor = lease_text(annotations, kSuccessorAnnotation);
    out.workload = lease_text(annotations, kWorkloadAnnotation);
    out.secret = lease_text(annotations, kSecretAnnotation);
    if (out.secret.size() < kLeaseSecretMin) out.secret.clear();
    out.object = dump_lease(object);
    return out;
}

std::string encode_lease(const LeaseRecord& record, const std::string& name) {
    LeaseJson out = json::parse_document(record.object);
    if (!out.is_object()) out = LeaseJson::object();
    out["apiVersion"] = "coordination.k8s.io/v1";
    out["kind"] = "Lease";

    LeaseJson& metadata = lease_table(out, "metadata");
    metadata["name"] = name;
    // Without the uid, a PUT with an old version would create a deleted Lease again.
    set_or_erase(metadata, "uid", record.uid);
    set_or_erase(metadata, "resourceVersion", record.version);
    // The API server keeps this list up to date by itself.
    metadata.erase("managedFields");

    LeaseJson& annotations = lease_table(metadata, "annotations");
    annotations[kTokenAnnotation] = std::to_string(record.token);
    set_or_erase(annotations, kAddressAnnotation, lease_address(record));
    set_or_erase(annotations, kAnnouncementAnnotation,
                 record.announcement.empty() ? std::string() : record.holder + " " + record.announcement);
    set_or_erase(annotations, kReleasedAnnotation, record.released ? record.uid : std::string());
    set_or_erase(annotations, kSuccessorAnnotation, record.successor);
    set_or_erase(annotations, kSecretAnnotation, record.secret);
    // A sidecar that does not know its own workload must not erase the owner that another sidecar recorded.
    if (!record.workload.empty()) annotations[kWorkloadAnnotation] = record.workload;

    LeaseJson& spec = lease_table(out, "spec");
    set_or_erase(spec, "holderIdentity", record.holder);
    spec["leaseDurationSeconds"] = std::chrono::ceil<std::chrono::seconds>(record.lease).count();
    spec["renewTime"] = rfc3339_micros(record.renewed);
    return dump_lease(out);
}

}  // namespace outrider::leadership
