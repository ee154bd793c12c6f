// Encrypted datagrams between sidecars that share a secret. A payload of at most kPayloadMax bytes arrives once,
// late, or never, and only at the process that it was sent to.
//
// Every 5 s each member's name is resolved again, and a Ping goes to all its addresses. The answer says which address works.
//
// Two processes of one name could each vote for another leader. While two are seen, the payloads of both are dropped.
#pragma once

#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/result.h"
#include "base/timer_wheel.h"
#include "base/uv/loop.h"
#include "base/uv/resolver.h"
#include "base/uv/udp_socket.h"
#include "control/mesh/sessions.h"

namespace outrider::mesh {

inline constexpr std::size_t kPayloadMax = 1024;

class Mesh : private Timer {
  public:
    struct Address {
        std::string host;  // a name or an IP address, without brackets
        std::uint16_t port = 0;
    };
    struct Settings {
        std::string name;                        // of this member
        std::map<std::string, Address> members;  // this one, too: where it listens
        std::string secret;
    };
    // `from`: the member's name, proved by the secret; `host`: the address that the datagram came from. It may call close(), but must not
    // destroy the Mesh.
    using OnPayload =
        std::function<void(std::string_view from, std::string_view host, std::string_view payload)>;

    Mesh(uv::Loop& loop, Settings settings, OnPayload on_payload);
    ~Mesh() override;
    // Listens on the port of `name`, on all addresses.
    Result<void> open();
    // `to` is another member. Does nothing before open() and after close().
    void send(const std::string& to, std::string_view payload);
    // Nothing is heard any more; the loop has to turn once more.
    void close();

    // Datagrams that were lost in this process, by reason.
    const std::map<std::string_view, std::uint64_t>& dropped() const { return dropped_; }
    // Something came from a member's address that this process cannot decrypt.
    bool met_another_secret() const { return met_another_secret_; }

  private:
    struct Member {
        Address address;
        std::vector<uv::SocketAddress> found;     // what `address` stands for
        std::optional<uv::SocketAddress> proven;  // where the last answer came from
        bool resolving = false;
        bool warned_of_name = false;
        Instant silent_until{};   // no warning of its secret before
        Instant doubled_until{};  // two processes have its name
        Instant doubled_silent_until{};
    };

    void on_timeout(Instant now) override;
    void find(const std::string& name, Member& member);
    void on_found(const std::string& name, Member& member,
                  const uv::Resolution<uv::ResolvedAddresses>& result);
    void on_datagram(const uv::SocketAddress& from, std::string_view datagram);
    void on_doubled(std::string_view name, Member& member, const uv::SocketAddress& from);
    void warn_of_secret(const uv::SocketAddress& from);
    void send_to(const uv::SocketAddress& to, std::string_view datagram);

    uv::Loop& loop_;
    const std::uint16_t port_;
    const OnPayload on_payload_;
    std::map<std::string, Member, std::less<>> members_;  // the others
    Sessions sessions_;
    std::map<std::string_view, std::uint64_t> dropped_;
    bool met_another_secret_ = false;
    std::unique_ptr<uv::Resolver> resolver_;  // null: closed, as the socket
    std::unique_ptr<uv::UdpSocket> socket_;
};

}  // namespace outrider::mesh
