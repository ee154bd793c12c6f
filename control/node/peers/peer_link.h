// One connection of Peers (control/node/peers/peers.h): its framing, its timeouts and its closing. Only
// peers.cc and peers_handshake.cc include this.
//
// A link is "open" once Peers has admitted the other node. A link is "held" while that node's log id is being
// written to disk, and buffers its input meanwhile. A link deletes itself when its socket has closed.
#pragma once

#include <cstddef>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/member_timer.h"
#include "base/uv/tcp_stream.h"
#include "control/node/environment/frame.h"
#include "control/node/peers/peers.h"
#include "control/proto/item_count.h"

namespace outrider::node {

// Above this many queued bytes, a link writes without waiting for the end of the turn.
inline constexpr std::size_t kLinkFlushBytes = std::size_t{1} << 20;

// This is far above raft::Options::message_entries_max, the longest list in a valid frame.
inline constexpr std::size_t kPeerFrameItemsMax = 100'000;

inline constexpr int kPingsPerSilenceTimeout = 3;

class Peers::Link final : public uv::TcpStream {
  public:
    // Creates an outbound link to `peer`.
    Link(Peers& owner, raft::NodeId peer)
        : TcpStream(owner.loop_), owner_(owner), peer_(peer), dialled_(true) {}

    // Creates an inbound link, whose peer is not yet known.
    explicit Link(Peers& owner) : TcpStream(owner.loop_), owner_(owner) {}

    raft::NodeId peer() const { return peer_; }
    bool dialled() const { return dialled_; }
    bool open() const { return open_; }

    // Returns true if the handshake of this open link has crossed in both directions. An inbound link opens
    // before the dialling node has received anything.
    bool two_way() const { return dialled_ || handshake_accepted_; }

    // Ends the handshake with `peer`, and starts the pings.
    void become_open(raft::NodeId peer) {
        peer_ = peer;
        open_ = true;
        keep_alive();

        loop().cancel(handshake_deadline_);
        last_input_at_ = loop().now();
        schedule_ping();
    }

    // Stores the peer's Hello, and buffers all further frames until release_held().
    void hold(const proto::Hello& peer_hello) {
        peer_hello_ = peer_hello;
        held_ = true;
        reader_.set_payload_max(kPeerFrameBytesMax);
    }

    bool held() const { return held_; }
    const proto::Hello& peer_hello() const { return peer_hello_; }

    // Processes the buffered frames. The link must be open.
    void release_held() {
        held_ = false;
        std::vector<std::string> frames;
        frames.swap(held_frames_);
        held_bytes_ = 0;
        for (const std::string& payload : frames) {
            if (!handle_frame(payload)) return;
        }
    }

    // Ends the link unless it opens within the silence timeout. Input does not extend this deadline.
    void start_handshake_deadline() { loop().schedule(handshake_deadline_, owner_.silence_timeout_); }

    // Serializes the frame into the output for send_queued(). A closing link drops the frame.
    void queue(const proto::Frame& frame) {
        if (closing()) return;
        if (outgoing_.empty()) owner_.unsent_.push_back(this);
        const std::size_t at = outgoing_.size();
        outgoing_.resize(at + kPeerFrameHeaderBytes);
        frame.AppendToString(&outgoing_);
        seal_frame(outgoing_, at);
        if (outgoing_.size() > kLinkFlushBytes) send_queued();
    }

    PeerTls::Channel channel() const { return PeerTls::channel_of(tls_session()); }

    // Enables TLS on an outbound link.
    void secure_dial(const tls::Options& options) {
        offered_key_ = options.mode == tls::Mode::kSecret;
        secure(options);
    }

    // Adds the proof of the secret to the frame if one is needed, and sends the frame at once.
    void send_handshake(proto::Frame frame) {
        owner_.self_.tls.sign(frame, channel());
        queue(frame);
        send_queued();
    }

    // Writes the queued frames. Ends the link if more than kQueuedBytesMax wait for the peer to read them.
    void send_queued() {
        if (outgoing_.empty()) return;
        if (!closing()) {
            write_stable(outgoing_);
            loop().flush();
        }
        outgoing_.clear();
        if (outgoing_.capacity() > 4 * kLinkFlushBytes) std::string().swap(outgoing_);
        if (!closing() && queued() > kQueuedBytesMax)
            end("the peer is not reading the data that this node sends");
    }

    // Closes the link and tells Peers, which logs `why`. Further calls do nothing.
    void end(const std::string& why) {
        if (closing()) return;
        loop().cancel(handshake_deadline_);
        loop().cancel(ping_timer_);
        close();
        owner_.on_link_ended(*this, why);
    }

  private:
    ~Link() override = default;

    void on_handshake_deadline() {
        if (closing()) return;
        const uv::Loop::Event event(loop());
        end("no response");
    }

    void schedule_ping() { loop().schedule(ping_timer_, owner_.silence_timeout_ / kPingsPerSilenceTimeout); }

    // Pings the peer, unless the peer has been silent for so long that the link must end.
    void on_ping_timer(Instant now) {
        if (closing()) return;
        if (now >= last_input_at_ + owner_.silence_timeout_) {
            const uv::Loop::Event event(loop());
            end("the peer was silent for too long");
            return;
        }

        schedule_ping();
        proto::Frame frame;
        frame.mutable_ping();
        const uv::Loop::Event event(loop());
        queue(frame);
        send_queued();
    }

    // Closes a connection that received bytes that no outrider node sends.
    void end_on_garbage(const std::string& why) {
        if (!dialled_ && !open_ && !closing()) owner_.note_unknown_peer(TcpStream::peer().text(), why);
        end(why);
    }

    void on_connected() override {
        start_reading();
        owner_.send_hello(*this);
    }

    void on_secured() override {
        if (tls_session()->peer_has_key() || owner_.has_node_certificate(*tls_session())) return;
        end_on_garbage("the certificate of \"" + std::string(caller()) +
                       "\" has neither this node's SPIFFE ID nor a DNS name from control.peers");
    }

    void on_peer_expiring() override { end("a certificate used by the connection is expiring"); }

    void on_read(std::string_view data) override {
        if (open_) last_input_at_ = loop().now();

        constexpr std::string_view kTlsHandshakeRecord = "\x16\x03";
        const bool looks_like_tls = !open_ && data.starts_with(kTlsHandshakeRecord);
        reader_.add(data);
        while (!closing()) {
            auto payload = reader_.next();
            if (!payload) {
                end_on_garbage(
                    looks_like_tls
                        ? "the peer uses TLS, but this node has no control.secret, and control.tls is \"off\""
                        : payload.error().message);
                return;
            }
            if (!*payload) return;
            if (!handle_frame(**payload)) return;
        }
    }

    // Buffers or dispatches one frame. Returns false if no further frame may be processed.
    bool handle_frame(std::string_view payload) {
        if (held_) {
            held_bytes_ += payload.size();
            if (held_bytes_ > kPeerFrameBytesMax) {
                end("the peer sent too much data before this node accepted it");
                return false;
            }
            held_frames_.emplace_back(payload);
            return true;
        }

        proto::Frame& frame = owner_.incoming_;
        if (control::ItemCounter::exceeds(kPeerFrameItemsMax, payload, frame) ||
            !frame.ParseFromArray(payload.data(), static_cast<int>(payload.size()))) {
            end_on_garbage("not a valid message");
            return false;
        }
        if (!open_) return owner_.on_handshake_frame(*this, frame);
        if (frame.has_reject()) {
            owner_.on_reject(*this, frame.reject());
            return false;
        }

        if (!dialled_ && !handshake_accepted_) {
            handshake_accepted_ = true;
            owner_.handler_->on_peer_accepted(peer_);
        }
        if (!frame.has_ping()) owner_.handler_->on_frame(peer_, frame);
        return !closing();
    }

    void on_eof() override { end(uv::end_text(0)); }

    void on_error(int error) override {
        end(tls_failure() ? peer_failure_text(tls_failure(), offered_key_) : uv::end_text(error));
    }

    void on_closed() override {
        owner_.on_link_closed(*this);
        delete this;
    }

    Peers& owner_;
    raft::NodeId peer_;
    const bool dialled_ = false;
    bool offered_key_ = false;
    bool open_ = false;

    // The dialling node has accepted the handshake: it sent a frame other than Reject.
    bool handshake_accepted_ = false;

    bool held_ = false;
    proto::Hello peer_hello_;
    std::vector<std::string> held_frames_;  // payloads buffered while held
    std::size_t held_bytes_ = 0;
    Instant last_input_at_{};
    FrameReader reader_{kHandshakeBytesMax};
    std::string outgoing_;
    MemberTimer<&Link::on_handshake_deadline> handshake_deadline_{*this};
    MemberTimer<&Link::on_ping_timer> ping_timer_{*this};
};

}  // namespace outrider::node
