// Reads the input as the frames that follow an HTTP/2 client's preface, and splits them into steps as the
// server does. The first byte chooses the size of the pieces in which they arrive.
//
// Properties:
//   * A step is never empty, and starts at most kRequestsPerStep requests.
//   * The pieces and the steps do not change what the FrameMonitor finds.
#include <cstddef>
#include <cstdint>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <string_view>

#include "base/check.h"
#include "base/http2/bounds.h"

namespace {
using namespace outrider;
using http2::FrameMonitor;

constexpr std::string_view kClientPreface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
constexpr std::size_t kHeaderBytes = 9;
constexpr char kHeadersType = 1;

// Holds the stream id of each HEADERS frame, by the offset of the last byte of its frame header.
using Requests = std::map<std::size_t, std::uint32_t>;

std::uint32_t number_in(std::string_view bytes) {
    std::uint32_t number = 0;
    for (const char c : bytes)
        number = number << 8 | static_cast<unsigned char>(c);
    return number;
}

Requests requests_in(std::string_view bytes) {
    Requests requests;
    std::size_t offset = kClientPreface.size();
    while (offset + kHeaderBytes <= bytes.size()) {
        const std::string_view header = bytes.substr(offset, kHeaderBytes);
        const std::uint32_t id = number_in(header.substr(5)) & INT32_MAX;
        if (header[3] == kHeadersType && id != 0) requests[offset + kHeaderBytes - 1] = id;
        offset += kHeaderBytes + number_in(header.substr(0, 3));
    }
    return requests;
}

std::size_t streams_between(const Requests& requests, std::size_t begin, std::size_t end) {
    std::set<std::uint32_t> ids;
    for (auto at = requests.lower_bound(begin); at != requests.end() && at->first < end; ++at)
        ids.insert(at->second);
    return ids.size();
}

// Stops at the first error, as the server does.
std::optional<http2::ErrorCode> read_in_steps(FrameMonitor& monitor, std::string_view bytes,
                                              std::size_t piece_size) {
    const Requests requests = requests_in(bytes);
    std::size_t offset = 0;
    while (offset < bytes.size()) {
        const std::string_view unread = bytes.substr(offset, piece_size - offset % piece_size);
        const std::size_t step = monitor.step_size(unread);
        require(step > 0, "a step makes progress");
        require(step <= unread.size(), "a step stays within its piece");
        require(streams_between(requests, offset, offset + step) <= FrameMonitor::kRequestsPerStep,
                "a step starts few requests");
        if (const auto error = monitor.read(unread.substr(0, step), Instant{})) return error;
        offset += step;
    }
    return std::nullopt;
}

}  // namespace

extern "C" int LLVMFuzzerTestOneInput(const std::uint8_t* data, std::size_t size) {
    if (size == 0) return 0;
    const std::string bytes = std::string(kClientPreface) + std::string(data + 1, data + size);
    for (const std::size_t piece_size : {std::size_t{data[0]} + 1, bytes.size()}) {
        FrameMonitor whole;
        FrameMonitor stepped;
        require(read_in_steps(stepped, bytes, piece_size) == whole.read(bytes, Instant{}),
                "steps do not change the error");
        require(stepped.take_late_streams() == whole.take_late_streams(), "steps hide no late stream");
        require(stepped.head_began() == whole.head_began(), "steps hide no unfinished header block");
        require(stepped.evaluate(0) == whole.evaluate(0), "steps hide no flood");
    }
    return 0;
}
