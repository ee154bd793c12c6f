#include "proxy/telemetry/body_hash.h"

#include <algorithm>

#include <xxhash.h>

#include "base/check.h"
#include "filters/idempotency/rules/multipart.h"

namespace outrider::proxy {
namespace {
constexpr std::string_view kBeforeBoundary = "\r\n--";
constexpr std::size_t kMultipartStepBytes = 2048;
}  // namespace

void BodyHash::start(std::uint64_t seed, std::string_view content_type) {
    if (!state_) state_.reset(XXH3_createState(), XXH3_freeState);
    require(state_ != nullptr, "there is memory for the state of a hash");
    XXH3_64bits_reset_withSeed(state_.get(), seed);
    delimiter_.clear();
    ends_.clear();
    const auto multipart = idempotency::multipart_type(content_type);
    hash(multipart ? std::string_view(multipart->rest) : content_type);
    if (multipart) delimiter_.append(kBeforeBoundary).append(multipart->boundary);
    // Start with a line break, because the first delimiter in a body is not preceded by one.
    pending_ = "\r\n";
}

void BodyHash::add(std::span<const std::string_view> slices) {
    for (const std::string_view slice : slices) {
        keep_ends(slice);
        if (delimiter_.empty()) {
            hash(slice);
            continue;
        }
        for (std::size_t at = 0; at < slice.size(); at += kMultipartStepBytes)
            hash_without_boundary(slice.substr(at, kMultipartStepBytes));
    }
}

std::uint64_t BodyHash::finish() {
    if (!delimiter_.empty()) hash(pending_);
    return XXH3_64bits_digest(state_.get());
}

void BodyHash::hash(std::string_view bytes) {
    XXH3_64bits_update(state_.get(), bytes.data(), bytes.size());
}

void BodyHash::hash_without_boundary(std::string_view bytes) {
    std::string_view rest = pending_.append(bytes);
    for (std::size_t at = rest.find(delimiter_); at != std::string_view::npos; at = rest.find(delimiter_)) {
        hash(rest.substr(0, at + kBeforeBoundary.size()));
        rest.remove_prefix(at + delimiter_.size());
    }
    const std::size_t undecided = std::min(rest.size(), delimiter_.size() - 1);
    hash(rest.substr(0, rest.size() - undecided));
    pending_.erase(0, pending_.size() - undecided);
}

void BodyHash::keep_ends(std::string_view bytes) {
    const std::string_view start = bytes.substr(0, kEndBytes - std::min(kEndBytes, ends_.size()));
    bytes.remove_prefix(start.size());
    ends_.append(start).append(bytes.substr(bytes.size() - std::min(bytes.size(), kEndBytes)));
    if (ends_.size() > 2 * kEndBytes) ends_.erase(kEndBytes, ends_.size() - 2 * kEndBytes);
}

}  // namespace outrider::proxy
