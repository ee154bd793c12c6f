// One client connection of the load generator. It sends prepared requests and finds the ends of responses.
//
// Invariants:
//   * responses are matched to requests in order (RFC 9112 section 9.3.2)
//   * the connection only reports completed responses; the caller decides what to send
#pragma once

#include <cstdint>
#include <deque>
#include <string>
#include <string_view>
#include <vector>

#include "bench/programs/framing.h"
#include "bench/programs/net.h"

namespace outrider::bench {

struct Sent {
    // This is when the request was due. In a closed loop it equals sent_ns.
    std::uint64_t scheduled_ns = 0;
    std::uint64_t sent_ns = 0;
    bool slow = false;  // asked for the slow path
};

struct Completed {
    Sent request;
    std::uint64_t completed_ns = 0;
    int status = 0;
    bool replayed = false;  // had Idempotent-Replayed: true
};

class LoadConnection {
  public:
    // Returns false if the connection is refused.
    bool open(std::uint16_t port, Epoll& epoll);
    bool is_open() const { return socket_.open(); }
    // Forgets everything outstanding.
    void close();

    std::size_t outstanding() const { return outstanding_.size(); }
    const std::deque<Sent>& waiting() const { return outstanding_; }

    // `request` must stay valid until it has been sent. The next on_event() reports any error.
    void send(const std::string& request, const Sent& about);
    // Like send(), but copies the request.
    void send_copy(std::string_view request, const Sent& about);
    // Sends part of a request, for a dripping connection. No response is expected.
    void send_part(std::string_view bytes);

    // Reads and writes what it can, and appends the completed responses. Returns false if the connection is
    // broken, closed by the peer, or marked Connection: close. The caller then closes it.
    bool on_event(std::uint32_t events, std::vector<Completed>& completed);

    std::uint64_t bytes_received() const { return bytes_received_; }

  private:
    bool flush();
    bool take(std::string_view bytes, std::uint64_t now, std::vector<Completed>& completed);
    bool take_head(std::string_view head);
    void complete(std::uint64_t now, std::vector<Completed>& completed);

    Socket socket_;
    std::deque<std::string_view> unsent_;
    std::deque<std::string> copies_;  // backing storage for unsent_
    std::deque<Sent> outstanding_;
    std::string head_;  // incomplete response headers
    Body body_;
    bool in_body_ = false;
    bool last_ = false;
    bool broken_ = false;
    int status_ = 0;
    bool replayed_ = false;
    std::uint64_t bytes_received_ = 0;
};

}  // namespace outrider::bench
