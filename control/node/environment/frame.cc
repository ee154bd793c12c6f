#include "control/node/environment/frame.h"

#include <algorithm>

#include <xxhash.h>

#include "base/check.h"
#include "base/little_endian.h"

namespace outrider::node {
namespace {

constexpr std::size_t kPeerFrameChecksumOffset = 4;

std::uint32_t frame_checksum(std::string_view payload) {
    return static_cast<std::uint32_t>(XXH3_64bits(payload.data(), payload.size()));
}

}  // namespace

void seal_frame(std::string& out, std::size_t at) {
    const std::string_view payload = std::string_view(out).substr(at + kPeerFrameHeaderBytes);
    require(!payload.empty() && payload.size() <= kPeerFrameBytesMax, "a frame to send is within its bounds");
    const std::uint32_t checksum = frame_checksum(payload);
    store_little(out.data() + at, static_cast<std::uint32_t>(payload.size()));
    store_little(out.data() + at + kPeerFrameChecksumOffset, checksum);
}

void append_frame(std::string_view payload, std::string& out) {
    const std::size_t at = out.size();
    out.resize(at + kPeerFrameHeaderBytes);
    out.append(payload);
    seal_frame(out, at);
}

void FrameReader::add(std::string_view bytes) {
    if (!error_.empty()) return;
    require(input_.empty(), "earlier input must be consumed before add()");
    input_ = bytes;
}

Result<std::optional<std::string_view>> FrameReader::next() {
    using Next = std::optional<std::string_view>;
    if (!error_.empty()) return Error{error_};
    if (used_ != 0) {
        pending_.erase(0, used_);
        used_ = 0;
    }

    // Moves input to pending_ until pending_ holds `want` bytes. Returns false if the input ends first.
    const auto fill = [&](std::size_t want) {
        const std::size_t take = std::min(want - std::min(want, pending_.size()), input_.size());
        pending_.append(input_.substr(0, take));
        input_.remove_prefix(take);
        return pending_.size() >= want;
    };

    std::string_view header = input_;
    if (!pending_.empty() || input_.size() < kPeerFrameHeaderBytes) {
        if (!fill(kPeerFrameHeaderBytes)) return Next();
        header = pending_;
    }
    const std::uint32_t size = load_little<std::uint32_t>(header.data());
    if (size == 0 || size > payload_max_) {
        error_ = "not a valid frame: its length is " + std::to_string(size) + " bytes";
        return Error{error_};
    }

    // A frame that lies wholly within the input is returned without a copy.
    std::string_view payload;
    if (pending_.empty()) {
        if (input_.size() < kPeerFrameHeaderBytes + size) {
            fill(kPeerFrameHeaderBytes + size);
            return Next();
        }
        payload = input_.substr(kPeerFrameHeaderBytes, size);
        input_.remove_prefix(kPeerFrameHeaderBytes + size);
    } else {
        if (!fill(kPeerFrameHeaderBytes + size)) return Next();
        payload = std::string_view(pending_).substr(kPeerFrameHeaderBytes, size);
        used_ = kPeerFrameHeaderBytes + size;
        header = pending_;
    }

    if (load_little<std::uint32_t>(header.data() + kPeerFrameChecksumOffset) != frame_checksum(payload)) {
        error_ = "a frame's checksum is wrong: it was corrupted in transit";
        return Error{error_};
    }
    return Next(payload);
}

}  // namespace outrider::node
