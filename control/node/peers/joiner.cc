#include "control/node/peers/joiner.h"

#include <map>
#include <optional>
#include <string>
#include <utility>

#include "base/log.h"
#include "base/log_throttle.h"
#include "base/member_timer.h"
#include "base/uv/identity_files.h"
#include "base/uv/loop.h"
#include "base/uv/named_host.h"
#include "base/uv/tcp_stream.h"
#include "config/text/syntax.h"
#include "control/node/environment/frame.h"
#include "control/node/environment/wire.h"
#include "control/node/peers/peers.h"

namespace outrider::node {
namespace {

using namespace std::chrono_literals;

constexpr Duration kJoinTimeout = 2s;
constexpr Duration kJoinRetryDelay = 500ms;

struct JoinOutcome {
    Result<proto::JoinTell> reply = Error{"no response"};
    bool tls_failed = false;
};

// Sends one join request to one peer. The object calls `done` and deletes itself when its
// connection has closed.
class JoinCall final : public uv::TcpStream {
  public:
    using Done = std::function<void(const JoinOutcome&)>;
    JoinCall(uv::Loop& loop, std::string own_address, const PeerTls& peer_tls, Done done)
        : TcpStream(loop),
          own_address_(std::move(own_address)),
          peer_tls_(peer_tls),
          done_(std::move(done)) {}

    void ask(const uv::SocketAddress& peer, const tls::Options& options) {
        loop().schedule(response_deadline_, kJoinTimeout);
        if (const int error = connect(peer); error != 0) {
            end(Error{uv::error_text(error)});
            return;
        }
        offered_key_ = options.mode == tls::Mode::kSecret;
        secure(options);
    }

  private:
    ~JoinCall() override = default;

    void end(Result<proto::JoinTell> result) {
        if (closing()) return;
        loop().cancel(response_deadline_);
        outcome_ = {std::move(result), static_cast<bool>(tls_failure())};
        close();
    }

    void on_deadline() { end(Error{"no response"}); }

    void on_connected() override {
        start_reading();

        proto::Frame frame;
        frame.mutable_join_ask()->set_protocol(kPeerProtocol);
        frame.mutable_join_ask()->set_address(own_address_);
        peer_tls_.sign(frame, PeerTls::channel_of(tls_session()));
        std::string bytes;
        append_frame(frame.SerializeAsString(), bytes);
        write_copy(bytes);
    }

    void on_read(std::string_view data) override {
        reader_.add(data);
        while (!closing()) {
            const auto payload = reader_.next();
            if (!payload) {
                end(payload.error());
                return;
            }
            if (!*payload) return;
            on_frame(**payload);
        }
    }

    void on_frame(std::string_view payload) {
        proto::Frame frame;
        if (!frame.ParseFromArray(payload.data(), static_cast<int>(payload.size()))) frame.Clear();

        if (!peer_tls_.accepts(frame, PeerTls::channel_of(tls_session())) || frame.has_reject()) {
            // A peer rejects a join request only if the secrets differ.
            end(Error{kPeerSecretDiffers});
        } else if (frame.has_join_tell()) {
            end(frame.join_tell());
        } else {
            end(Error{"the other end is not an outrider node"});
        }
    }

    void on_eof() override { end(Error{uv::end_text(0)}); }
    void on_error(int error) override {
        end(Error{tls_failure() ? peer_failure_text(tls_failure(), offered_key_) : uv::end_text(error)});
    }
    void on_closed() override {
        done_(outcome_);
        delete this;
    }

    const std::string own_address_;
    const PeerTls& peer_tls_;
    const Done done_;
    FrameReader reader_;
    bool offered_key_ = false;
    JoinOutcome outcome_;
    MemberTimer<&JoinCall::on_deadline> response_deadline_{*this};
};

// Blocks until the lookup has ended.
uv::NamedHost::Addresses addresses_of_peer(const config::HostPort& peer) {
    uv::Loop loop;
    uv::NamedHost::Addresses result = Error{"no DNS response"};
    std::optional<uv::NamedHost> host(std::in_place, loop, peer.host, peer.port);
    host->find([&](const uv::NamedHost::Addresses& found) {
        result = found;
        loop.post([&] {
            host.reset();
            loop.after(1ms, [&] { loop.stop(); });  // libuv frees handles next turn
        });
    });
    loop.run();
    return result;
}

// Runs one JoinCall on a temporary loop. Blocks until the call has ended.
JoinOutcome ask_at(const uv::SocketAddress& address, const std::string& own_address, const PeerTls& peer_tls,
                   const tls::Options& options) {
    uv::Loop loop;
    JoinOutcome result;
    auto* call = new JoinCall(loop, own_address, peer_tls, [&](const JoinOutcome& outcome) {
        result = outcome;
        loop.after(1ms, [&] { loop.stop(); });  // libuv frees handles next turn
    });
    {
        const uv::Loop::Event event(loop);
        call->ask(address, options);
    }
    loop.run();
    return result;
}

// Tries each address of the peer until one replies. If none does, the first address gives the error.
Result<proto::JoinTell> ask(const config::HostPort& peer, const std::string& own_address,
                            const PeerTls& peer_tls) {
    const uv::NamedHost::Addresses addresses = addresses_of_peer(peer);
    if (!addresses) return addresses.error();

    std::optional<Error> first_error;
    for (const uv::SocketAddress& address : *addresses) {
        JoinOutcome outcome;
        for (const tls::Options& way : peer_tls.to_dial(peer)) {
            outcome = ask_at(address, own_address, peer_tls, way);
            if (!outcome.tls_failed) break;
        }
        if (outcome.reply) return outcome.reply;
        if (!first_error) first_error = outcome.reply.error();
    }
    return *first_error;
}

void back_off() {
    uv::Loop loop;
    loop.after(kJoinRetryDelay, [&] { loop.stop(); });
    loop.run();
}

}  // namespace

Result<Identity> ask_to_join(const config::ControlSettings& settings,
                             const std::optional<tls::Files>& certificates) {
    const std::string own_address = config::to_string(settings.peers.at(settings.name));
    log_info("joining: asking the cluster for the member with the address {}", own_address);

    std::map<std::string, LogThrottle> throttles;  // by the peer's name
    while (true) {
        // Read the certificates again on each attempt. They may expire while the node is joining, and the
        // event loop that reloads them is not running yet.
        PeerTls peer_tls(settings, /*certificates=*/nullptr);
        if (const auto identity = uv::read_identity(certificates.value_or(tls::Files{})))
            peer_tls.identity = *identity;

        // Ask every member, even after one has granted an id. That member may be unaware that this node once
        // had data, in which case another member must get the chance to object.
        std::optional<Identity> assigned;
        bool data_was_lost = false;
        for (const auto& [name, peer] : settings.peers) {
            if (name == settings.name) continue;
            const Result<proto::JoinTell> reply = ask(peer, own_address, peer_tls);

            std::string problem;
            if (!reply) {
                problem = name + ": " + reply.error().message;
            } else if (reply->cluster() != settings.cluster) {
                return Error{"control.cluster: the cluster of " + name + " is named \"" + reply->cluster() +
                             "\", but control.cluster is \"" + settings.cluster + "\""};
            } else if (reply->lost()) {
                data_was_lost = true;
                problem = "the member with the address " + own_address +
                          " already had data, but this node's directory is empty: remove the member and add "
                          "it again (outrider ctl member remove, member add)";
            } else if (reply->node_id() == 0) {
                problem = "no member of the cluster has the address " + own_address +
                          " yet: add it (outrider ctl member add http://" + own_address + ")";
            } else {
                assigned.emplace();
                assigned->cluster_id = reply->cluster_id();
                assigned->node = {reply->node_id()};
                assigned->name = settings.name;
                assigned->cluster = settings.cluster;
                continue;
            }
            if (throttles[name].allows(uv::read_clock(), problem)) log_warning("joining: {}", problem);
        }
        if (assigned && !data_was_lost) return std::move(*assigned);
        back_off();
    }
}

}  // namespace outrider::node
