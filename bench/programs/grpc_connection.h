// A gRPC client connection for the benchmarks, with the minimal protobuf encoding that etcd's messages need.
//
// It writes the frames of RFC 9113 itself, so it shares no code with what is being measured. It does not
// decode response headers, and recognizes a failed call by its missing message. It assumes that calls are too
// few and too small to fill the server's flow-control windows. Any failure of the connection ends the
// program.
#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <string_view>
#include <unordered_map>

#include "bench/programs/net.h"

namespace outrider::bench {

// Encodes a protobuf field of bytes or of a message. `number` is below 16.
std::string bytes_field(unsigned number, std::string_view value);
// Removes the fields up to the next one with this number from `message`, and returns that field's bytes.
std::optional<std::string_view> take_field(std::string_view& message, unsigned number);

// Holds one call. It must not be moved or destroyed until the call has ended, and may then be reused.
struct GrpcCall {
    std::function<void(std::string_view message)> on_message{};
    // `ok` says whether the call had a message.
    std::function<void(bool ok)> on_end{};

    std::string received{};
    bool ok = false;
};

class GrpcConnection {
  public:
    GrpcConnection(std::uint16_t port, Epoll& epoll);
    GrpcConnection(const GrpcConnection&) = delete;
    GrpcConnection& operator=(const GrpcConnection&) = delete;

    // Queues a call with one message. A streaming call leaves its side open.
    // All calls of a connection have the same `method`.
    void start(GrpcCall& call, std::string_view method, std::string_view message, bool streaming = false);
    // Reads what has arrived, and writes what is queued.
    void read();
    void write();

  private:
    void queue_frame(unsigned type, unsigned flags, std::uint32_t stream, std::string_view payload);
    void take_frame(unsigned type, unsigned flags, std::uint32_t stream, std::string_view payload);

    Socket socket_;
    std::unordered_map<std::uint32_t, GrpcCall*> calls_;  // by stream
    std::uint32_t next_stream_ = 1;
    std::string unsent_;
    std::string received_;
};

}  // namespace outrider::bench
