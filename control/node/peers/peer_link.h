// One connection of Peers (control/node/peers/peers.h): its frames in both directions, its silence, and its end. For peers.cc and
// peers_greeting.cc.
#pragma once

#include <cstddef>
#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/uv/tcp_stream.h"
#include "control/node/peers/frame.h"
#include "control/node/peers/peers.h"

namespace outrider::node {

// At most so many queued bytes are collected in a turn before they go to the kernel.
inline constexpr std::size_t kLinkBufferKept = std::size_t{1} << 20;

class Peers::Link final : public uv::TcpStream {
  public:
    // Dialled, to `peer`.
    Link(Peers& owner, raft::NodeId peer)
        : TcpStream(owner.loop_), owner_(owner), peer_(peer), dialled_(true), watch_(make_watch()) {}
    // Accepted, from nobody known.
    explicit Link(Peers& owner) : TcpStream(owner.loop_), owner_(owner), watch_(make_watch()) {}

    raft::NodeId peer() const { return peer_; }
    bool dialled() const { return dialled_; }
    bool open() const { return open_; }
    void become_open(raft::NodeId peer) {
        peer_ = peer;
        open_ = true;
        keep_alive();
        watch();
    }
    // Sets aside what comes from now on, of the node that has greeted like this.
    void hold(const proto::Hello& greeting) {
        greeting_ = greeting;
        held_ = true;
        reader_.set_payload_max(kPeerFrameBytesMax);
    }
    bool held() const { return held_; }
    const proto::Hello& greeting() const { return greeting_; }
    // Takes what was set aside. The link is open.
    void go_on() {
        held_ = false;
        std::vector<std::string> aside;
        aside.swap(aside_);
        aside_bytes_ = 0;
        for (const std::string& payload : aside) {
            if (!take(payload)) return;
        }
    }
    // The handshake, or the silence, is bounded from now on.
    void watch() {
        heard_ = loop().now();
        loop().schedule(*watch_, open_ ? owner_.patience_ / 3 : owner_.patience_);
    }
    void queue(const proto::Frame& frame) {
        if (closing()) return;
        if (outgoing_.empty()) owner_.unsent_.push_back(this);
        const std::size_t at = outgoing_.size();
        outgoing_.resize(at + kPeerFrameHeaderBytes);
        frame.AppendToString(&outgoing_);
        seal_frame(outgoing_, at);
        if (outgoing_.size() > kLinkBufferKept) send_queued();
    }
    void send_queued() {
        if (outgoing_.empty()) return;
        if (!closing()) {
            write_stable(outgoing_);
            loop().flush();
        }
        outgoing_.clear();
        if (outgoing_.capacity() > 4 * kLinkBufferKept) std::string().swap(outgoing_);
        if (!closing() && queued() > kQueuedBytesMax) end("the peer does not read what this node sends");
    }
    void end(const std::string& why) {
        if (closing()) return;
        loop().cancel(*watch_);
        close();
        owner_.ended(*this, why);
    }

  private:
    ~Link() override = default;

    std::unique_ptr<Alarm> make_watch() {
        return std::make_unique<Alarm>([this](Instant now) { on_watch(now); });
    }
    void on_watch(Instant now) {
        if (closing()) return;
        if (now >= heard_ + owner_.patience_) {
            const uv::Loop::Event event(loop());
            end(open_ ? "the peer was silent for too long" : "no answer");
            return;
        }
        loop().schedule(*watch_, open_ ? owner_.patience_ / 3 : heard_ + owner_.patience_ - now);
        if (!open_) return;
        proto::Frame frame;
        frame.mutable_ping();
        const uv::Loop::Event event(loop());
        queue(frame);
        send_queued();
    }
    // Ends a connection on which came bytes that no node sends.
    void end_of_nonsense(const std::string& why) {
        if (!dialled_ && !open_ && !closing()) owner_.note_stranger(TcpStream::peer().text(), why);
        end(why);
    }
    void on_connected() override {
        start_reading();
        owner_.greet(*this);
    }
    void on_secured() override {
        if (owner_.is_node(*tls_session())) return;
        end_of_nonsense("the certificate of \"" + std::string(caller()) +
                        "\" has neither this node's SPIFFE id nor a DNS name of control.peers");
    }
    void on_peer_expiring() override { end("a certificate of the connection expires"); }
    void on_read(std::string_view data) override {
        if (open_) heard_ = loop().now();  // before, whatever comes: the handshake has its time
        const bool like_tls = !open_ && data.starts_with("\x16\x03");
        reader_.add(data);
        while (!closing()) {
            auto payload = reader_.next();
            if (!payload) {
                end_of_nonsense(like_tls ? "the peer speaks TLS, and control.tls is \"off\""
                                         : payload.error());
                return;
            }
            if (!*payload) return;
            if (!take(**payload)) return;
        }
    }
    // False: nothing more is to be taken.
    bool take(std::string_view payload) {
        if (held_) {
            aside_bytes_ += payload.size();
            if (aside_bytes_ > kPeerFrameBytesMax) {
                end("the peer sent too much before this node accepted it");
                return false;
            }
            aside_.emplace_back(payload);
            return true;
        }
        proto::Frame& frame = owner_.incoming_;
        if (!frame.ParseFromArray(payload.data(), static_cast<int>(payload.size()))) {
            end_of_nonsense("not a valid message");
            return false;
        }
        if (!open_) return owner_.on_first_frame(*this, frame);
        if (frame.has_reject()) {
            owner_.on_reject(*this, frame.reject());
            return false;
        }
        if (!dialled_ && !std::exchange(taken_, true)) owner_.handler_->on_peer_taken(peer_);
        if (!frame.has_ping()) owner_.handler_->on_frame(peer_, frame);
        return !closing();
    }
    void on_eof() override { end(uv::end_text(0)); }
    void on_error(int error) override {
        end(tls_failure() ? std::string("TLS: ") + tls_failure().reason : uv::end_text(error));
    }
    void on_closed() override {
        owner_.gone(*this);
        delete this;
    }

    Peers& owner_;
    raft::NodeId peer_;
    const bool dialled_ = false;
    bool open_ = false;
    bool taken_ =
        false;  // by the node that dialled: it has answered the greeting with something else than a Reject
    bool held_ = false;
    proto::Hello greeting_;
    std::vector<std::string> aside_;  // payloads that came while held
    std::size_t aside_bytes_ = 0;
    Instant heard_{};
    FrameReader reader_{kGreetingBytesMax};
    std::string outgoing_;
    std::unique_ptr<Alarm> watch_;
};

}  // namespace outrider::node
