// Tests one node over real sockets, with the test acting as its peers. The focus is on what a node tells its
// peers after it has, or may have, lost its data.
#include <algorithm>
#include <cstdlib>
#include <deque>
#include <filesystem>
#include <functional>
#include <future>
#include <sstream>
#include <thread>

#include <arpa/inet.h>
#include <gmock/gmock.h>
#include <gtest/gtest.h>
#include <netinet/in.h>
#include <spdlog/sinks/ostream_sink.h>
#include <spdlog/spdlog.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/log.h"
#include "base/wal/durable_file.h"
#include "base/wal/posix_files.h"
#include "control/node/environment/frame.h"
#include "control/node/environment/identity.h"
#include "control/node/peers/peers.h"
#include "control/node/process/production.h"

namespace outrider::node::node_test {
namespace {

using namespace std::chrono_literals;

constexpr std::uint64_t kTheirLog = 77;

sockaddr_in loopback(std::uint16_t port) {
    sockaddr_in out{};
    out.sin_family = AF_INET;
    out.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    out.sin_port = htons(port);
    return out;
}

// The test's end of a peer connection. It sends and receives frames.
class Peer {
  public:
    explicit Peer(int fd) : fd_(fd) {
        const timeval receive_timeout{30, 0};
        ::setsockopt(fd_, SOL_SOCKET, SO_RCVTIMEO, &receive_timeout, sizeof receive_timeout);
    }
    ~Peer() { ::close(fd_); }
    Peer(const Peer&) = delete;
    Peer& operator=(const Peer&) = delete;

    static std::unique_ptr<Peer> dial(std::uint16_t port) {
        auto peer = std::make_unique<Peer>(::socket(AF_INET, SOCK_STREAM, 0));
        const sockaddr_in to = loopback(port);
        EXPECT_EQ(::connect(peer->fd_, reinterpret_cast<const sockaddr*>(&to), sizeof to), 0);
        return peer;
    }

    void send(const proto::Frame& frame) {
        std::string bytes;
        append_frame(frame.SerializeAsString(), bytes);
        EXPECT_EQ(::send(fd_, bytes.data(), bytes.size(), MSG_NOSIGNAL), static_cast<ssize_t>(bytes.size()));
    }
    // Returns the next frame other than a ping. Returns an empty frame if the connection ends or the read
    // times out.
    proto::Frame receive() {
        for (;;) {
            proto::Frame frame;
            const auto payload = reader_.next();
            EXPECT_TRUE(payload.ok());
            if (*payload) {
                EXPECT_TRUE(frame.ParseFromArray((*payload)->data(), static_cast<int>((*payload)->size())));
                if (!frame.has_ping()) return frame;
                continue;
            }
            bytes_.resize(4096);
            const ssize_t got = ::recv(fd_, bytes_.data(), bytes_.size(), 0);
            if (got <= 0) return frame;
            bytes_.resize(static_cast<std::size_t>(got));
            reader_.add(bytes_);
        }
    }

  private:
    int fd_;
    std::string bytes_;
    FrameReader reader_;
};

// The address at which the node dials a peer. Connections wait until the test accepts them.
class Listener {
  public:
    Listener() : fd_(::socket(AF_INET, SOCK_STREAM, 0)) {
        sockaddr_in at = loopback(0);
        EXPECT_EQ(::bind(fd_, reinterpret_cast<const sockaddr*>(&at), sizeof at), 0);
        EXPECT_EQ(::listen(fd_, 8), 0);
        socklen_t size = sizeof at;
        EXPECT_EQ(::getsockname(fd_, reinterpret_cast<sockaddr*>(&at), &size), 0);
        port_ = ntohs(at.sin_port);
    }
    ~Listener() { ::close(fd_); }
    Listener(const Listener&) = delete;
    Listener& operator=(const Listener&) = delete;
    std::uint16_t port() const { return port_; }
    std::unique_ptr<Peer> accept() const { return std::make_unique<Peer>(::accept(fd_, nullptr, nullptr)); }

  private:
    int fd_;
    std::uint16_t port_ = 0;
};

// Captures the warnings that are logged while this object exists.
class Logged {
  public:
    Logged() : sink_(std::make_shared<spdlog::sinks::ostream_sink_mt>(text_)) {
        sink_->set_level(spdlog::level::warn);
        spdlog::default_logger()->sinks().push_back(sink_);
    }
    ~Logged() { spdlog::default_logger()->sinks().pop_back(); }
    Logged(const Logged&) = delete;
    Logged& operator=(const Logged&) = delete;

    // Call this only while the node is stopped.
    std::string all() const { return text_.str(); }
    std::size_t times(const std::string& what) const {
        const std::string text = all();
        std::size_t out = 0;
        for (std::size_t at = text.find(what); at != std::string::npos; at = text.find(what, at + 1))
            ++out;
        return out;
    }

  private:
    std::ostringstream text_;
    std::shared_ptr<spdlog::sinks::ostream_sink_mt> sink_;
};

// Runs node a of a three-node cluster. The test acts as b and c.
class NodeAmongPeers : public testing::Test {
  protected:
    NodeAmongPeers() {
        std::string name = (std::filesystem::temp_directory_path() / "node-test-XXXXXX").string();
        directory_ = ::mkdtemp(name.data());
        settings_.name = "a";
        settings_.data = directory_ + "/data";
        settings_.peer_listen = {"127.0.0.1", 0};
        settings_.peers = {
            {"a", {"127.0.0.1", 1}}, {"b", {"127.0.0.1", b_.port()}}, {"c", {"127.0.0.1", c_.port()}}};
        settings_.election_timeout = 10s;  // no timeouts, no elections
        identity_ = bootstrap_identity(settings_);
    }
    ~NodeAmongPeers() override {
        stop();
        std::filesystem::remove_all(directory_);
    }

    void start() {
        auto storage = Storage::open(wal::posix_files(), settings_.data, 1 << 20);
        ASSERT_TRUE(storage) << storage.error();
        if (!(*storage)->found().state.identity) {
            ASSERT_TRUE((*storage)->begin(identity_));
        }
        loop_ = std::make_unique<uv::Loop>();
        node_loop_ = std::make_unique<UvLoop>(*loop_);
        node_ = make_node(*node_loop_, settings_, "127.0.0.1:1", std::move(*storage), NodeMetrics{},
                          [this](Node::End end, const std::string& reason) {
                              fatal_.set_value((end == Node::End::kPermanent ? "for good: " : "") + reason);
                          });
        ASSERT_TRUE(node_->start());
        port_ = dynamic_cast<const Peers&>(node_->peers()).port();
        thread_ = std::thread([this] { loop_->run(); });
    }
    // Waits for the node to stop by itself, and returns the reason.
    std::string reason_of_end() {
        std::future<std::string> reason = fatal_.get_future();
        return reason.wait_for(30s) == std::future_status::ready ? reason.get() : "it did not end";
    }
    void stop() {
        if (node_ == nullptr) return;
        loop_->post([this] { node_->close([this] { loop_->after(1ms, [this] { loop_->stop(); }); }); });
        thread_.join();
        node_.reset();
        node_loop_.reset();
        loop_.reset();
    }

    proto::Frame hello(const std::string& name, std::uint64_t log = kTheirLog) const {
        proto::Frame out;
        proto::Hello& hello = *out.mutable_hello();
        hello.set_protocol(kPeerProtocol);
        hello.set_cluster_id(identity_.cluster_id);
        hello.set_node_id(node_id_of(identity_.cluster_id, name).value);
        hello.set_name(name);
        hello.set_log_id(log);
        return out;
    }
    static proto::Frame ask_for_vote(std::uint64_t term) {
        proto::Frame out;
        out.mutable_raft()->set_term(term);
        // Without the transfer flag, the node would first wait for an election timeout, because it cannot
        // rule out that it made a promise to a leader.
        out.mutable_raft()->mutable_vote_request()->set_transfer(true);
        return out;
    }
    static proto::Frame ask_for_lease(std::uint64_t sequence) {
        proto::Frame out;
        out.mutable_lease_ask()->set_sequence(sequence);
        return out;
    }
    static proto::Frame rejected(proto::Reject::Cause cause) {
        proto::Frame out;
        out.mutable_reject()->set_reason("because");
        out.mutable_reject()->set_cause(cause);
        return out;
    }
    std::unique_ptr<Peer> dialled_by(const std::string& name, std::uint64_t log = kTheirLog) {
        auto peer = Peer::dial(port_);
        peer->send(hello(name, log));
        return peer;
    }

    // Acts as the leader b: sends the configuration entry `index`, which contains the founders plus `names`,
    // with the commit index `commit`.
    void send_members(Peer& b, std::uint64_t index, const std::vector<std::string>& names,
                      std::uint64_t commit) {
        raft::Configuration members = *identity_.founders;
        for (const std::string& name : names)
            members.members.push_back({.id = node_id_of(identity_.cluster_id, name),
                                       .voter = false,
                                       .address = name + "=127.0.0.1:1"});
        std::sort(members.members.begin(), members.members.end(),
                  [](const raft::Member& x, const raft::Member& y) { return x.id < y.id; });
        proto::Frame out;
        out.mutable_raft()->set_term(1);
        proto::AppendRequest& append = *out.mutable_raft()->mutable_append_request();
        append.set_prev_index(index - 1);
        append.set_prev_term(index == 1 ? 0 : 1);
        append.set_commit(commit);
        proto::Entry& entry = *append.add_entries();
        entry.set_term(1);
        entry.set_index(index);
        entry.set_type(static_cast<std::uint32_t>(raft::EntryType::kConfiguration));
        to_proto(members, *entry.mutable_configuration());
        b.send(out);
    }
    // Like send_members(), but also waits for the acknowledgment.
    void make_members(Peer& b, std::uint64_t index, const std::vector<std::string>& names,
                      std::uint64_t commit) {
        send_members(b, index, names, commit);
        for (proto::Frame reply = b.receive();; reply = b.receive()) {
            ASSERT_TRUE(reply.has_raft());
            if (!reply.raft().has_append_response()) continue;
            ASSERT_FALSE(reply.raft().append_response().rejected());
            if (reply.raft().append_response().index() >= index) return;
        }
    }
    // Returns the member's log ID as the file `peers` currently records it, or 0 if it is not recorded.
    std::uint64_t kept(const std::string& name) const {
        const auto bytes = read_file(wal::posix_files(), settings_.data + "/peers", kKnownLogsBytesMax);
        if (!bytes) return 0;
        const auto logs = parse_known_logs(*bytes);
        EXPECT_TRUE(logs) << logs.error();
        return logs->of(node_id_of(identity_.cluster_id, name));
    }
    void hear(Peer& peer) {
        peer.send(ask_for_lease(7));
        EXPECT_EQ(peer.receive().lease_tell().sequence(), 7U);
    }

    Listener b_;
    Listener c_;
    std::string directory_;
    config::ControlSettings settings_;
    Identity identity_;
    std::unique_ptr<uv::Loop> loop_;
    std::unique_ptr<UvLoop> node_loop_;
    std::unique_ptr<Node> node_;
    std::uint16_t port_ = 0;
    std::promise<std::string> fatal_;
    std::thread thread_;
};

TEST_F(NodeAmongPeers, InitialMemberVotesAfterAskingAllOthers) {
    start();
    const auto b = dialled_by("b");
    EXPECT_TRUE(b->receive().has_hello());
    b->send(ask_for_vote(5));
    b->send(ask_for_lease(1));
    EXPECT_TRUE(b->receive().has_lease_tell());  // vote request arrived before c
    const auto c = c_.accept();
    EXPECT_TRUE(c->receive().has_hello());
    c->send(hello("c"));
    c->send(ask_for_lease(2));
    EXPECT_TRUE(c->receive().has_lease_tell());
    b->send(ask_for_vote(6));
    const proto::Frame vote = b->receive();
    ASSERT_TRUE(vote.raft().has_vote_response());
    EXPECT_EQ(vote.raft().vote_response().asked(), 6U);
    EXPECT_TRUE(vote.raft().vote_response().granted());
}

TEST_F(NodeAmongPeers, InitialMemberExitsWithoutVotingIfPeersKnowAnotherLog) {
    start();
    const auto b = dialled_by("b");
    EXPECT_TRUE(b->receive().has_hello());
    b->send(ask_for_vote(5));
    b->send(ask_for_lease(1));
    EXPECT_TRUE(b->receive().has_lease_tell());
    const auto c = c_.accept();
    EXPECT_TRUE(c->receive().has_hello());
    c->send(rejected(proto::Reject::LOST_LOG));
    EXPECT_EQ(reason_of_end(), "for good: c rejected this node: because");
    stop();
    EXPECT_FALSE(b->receive().has_raft());
}

TEST_F(NodeAmongPeers, ARejectAfterTheHandshakeIsHandledToo) {
    start();
    const auto b = dialled_by("b");
    EXPECT_TRUE(b->receive().has_hello());
    b->send(rejected(proto::Reject::LOST_LOG));
    EXPECT_EQ(reason_of_end(), "for good: b rejected this node: because");
}

TEST_F(NodeAmongPeers, AnUnknownPeerCannotStopTheNode) {
    start();
    {
        const auto unknown_peer = Peer::dial(port_);
        unknown_peer->send(rejected(proto::Reject::LOST_LOG));
        EXPECT_EQ(unknown_peer->receive().body_case(), proto::Frame::BODY_NOT_SET);
        const auto no_member = dialled_by("z");
        EXPECT_TRUE(no_member->receive().has_hello());
        no_member->send(rejected(proto::Reject::LOST_LOG));
        EXPECT_EQ(no_member->receive().body_case(), proto::Frame::BODY_NOT_SET);
    }
    const auto b = dialled_by("b");
    EXPECT_TRUE(b->receive().has_hello());
}

TEST_F(NodeAmongPeers, AHelloWithoutALogIdIsRefusedWithAdvice) {
    start();
    proto::Frame incomplete = hello("b");
    incomplete.mutable_hello()->clear_log_id();
    const auto b = Peer::dial(port_);
    b->send(incomplete);
    EXPECT_THAT(b->receive().reject().reason(), testing::HasSubstr("run the same version of outrider"));
    EXPECT_EQ(kept("b"), 0U);
}

// Anyone who can reach the port can claim to be b, without knowing b's log ID.
TEST_F(NodeAmongPeers, AnInboundPeerWithoutALogIdCannotStopTheNode) {
    start();
    auto reason = fatal_.get_future();
    {
        const auto b = dialled_by("b");
        EXPECT_TRUE(b->receive().has_hello());
    }
    for (const std::string name : {"b", "c"}) {  // c has never connected
        const auto untold = dialled_by(name, 0);
        EXPECT_TRUE(untold->receive().has_reject());
        EXPECT_EQ(untold->receive().body_case(), proto::Frame::BODY_NOT_SET);
    }
    const auto b = dialled_by("b");
    EXPECT_TRUE(b->receive().has_hello());
    hear(*b);
    EXPECT_EQ(reason.wait_for(0s), std::future_status::timeout);
    b->send(rejected(proto::Reject::LOST_LOG));
    ASSERT_EQ(reason.wait_for(30s), std::future_status::ready);
    EXPECT_EQ(reason.get(), "for good: b rejected this node: because");
}

TEST_F(NodeAmongPeers, DialedMemberCanStopTheNode) {
    start();
    const auto c = c_.accept();
    EXPECT_TRUE(c->receive().has_hello());
    c->send(hello("c"));
    c->send(rejected(proto::Reject::LOST_LOG));
    EXPECT_EQ(reason_of_end(), "for good: c rejected this node: because");
}

// The address of c has passed to a node of another control plane with the same secret and cluster ID.
TEST_F(NodeAmongPeers, DialedPeerWithoutTheRememberedLogCannotStopTheNode) {
    start();
    auto reason = fatal_.get_future();
    {
        const auto c = c_.accept();
        EXPECT_TRUE(c->receive().has_hello());
        c->send(hello("c"));
        hear(*c);
    }
    const auto foreign = c_.accept();
    EXPECT_TRUE(foreign->receive().has_hello());
    foreign->send(rejected(proto::Reject::LOST_LOG));
    EXPECT_EQ(foreign->receive().body_case(), proto::Frame::BODY_NOT_SET);
    ASSERT_EQ(reason.wait_for(0s), std::future_status::timeout) << "a foreign node stopped this node";

    const auto c = c_.accept();
    EXPECT_TRUE(c->receive().has_hello());
    c->send(hello("c"));
    c->send(rejected(proto::Reject::LOST_LOG));
    ASSERT_EQ(reason.wait_for(30s), std::future_status::ready);
    EXPECT_EQ(reason.get(), "for good: c rejected this node: because");
}

// It is started again and again, with a new log each time, and both dial. In between another is there.
TEST_F(NodeAmongPeers, AMemberThatIsRefusedAgainAndAgainIsLoggedOnce) {
    const Logged logged;
    start();
    {
        const auto b = b_.accept();
        EXPECT_TRUE(b->receive().has_hello());
        b->send(hello("b"));
        hear(*b);
    }
    for (std::uint64_t i = 1; i <= 2; ++i) {
        const auto calls = dialled_by("b", kTheirLog + 2 * i);
        EXPECT_EQ(calls->receive().reject().cause(), proto::Reject::LOST_LOG);
        const auto is_called = b_.accept();
        EXPECT_TRUE(is_called->receive().has_hello());
        is_called->send(hello("b", kTheirLog + 2 * i + 1));
        EXPECT_EQ(is_called->receive().reject().cause(), proto::Reject::LOST_LOG);
        const auto other = b_.accept();
        EXPECT_TRUE(other->receive().has_hello());
        other->send(rejected(proto::Reject::OTHER));
        EXPECT_EQ(other->receive().body_case(), proto::Frame::BODY_NOT_SET);
    }
    stop();
    EXPECT_EQ(logged.times("node b has a new log"), 1U) << logged.all();
    EXPECT_EQ(logged.times("the peer rejected this node: because"), 1U) << logged.all();
}

TEST_F(NodeAmongPeers, AMemberWithAnotherLogIsRefusedAlsoAfterARestart) {
    start();
    {
        const auto b = dialled_by("b");
        EXPECT_TRUE(b->receive().has_hello());
    }
    for (int i = 0; i < 2; ++i) {
        const auto emptied = dialled_by("b", kTheirLog + 1);
        const proto::Frame reply = emptied->receive();
        EXPECT_EQ(reply.reject().cause(), proto::Reject::LOST_LOG);
        EXPECT_THAT(reply.reject().reason(), testing::HasSubstr("node b has a new log"));
        stop();
        start();
    }
    const auto b = dialled_by("b");
    EXPECT_TRUE(b->receive().has_hello());
}

// The node persists the log id before it responds to a Hello, because it may crash at any moment afterwards.
TEST_F(NodeAmongPeers, AMemberIsRememberedBeforeItsHandshakeCompletes) {
    start();
    const auto b = dialled_by("b");
    EXPECT_TRUE(b->receive().has_hello());
    EXPECT_EQ(kept("b"), kTheirLog);
}

TEST_F(NodeAmongPeers, EarlyMessagesOfANewMemberAreProcessedAfterItIsPersisted) {
    start();
    const auto c = c_.accept();
    EXPECT_TRUE(c->receive().has_hello());
    c->send(hello("c"));
    for (std::uint64_t i = 1; i <= 3; ++i)
        c->send(ask_for_lease(i));
    for (std::uint64_t i = 1; i <= 3; ++i)
        EXPECT_EQ(c->receive().lease_tell().sequence(), i);
}

TEST_F(NodeAmongPeers, NewMemberIsPersistedBeforeItsNextMessageIsProcessed) {
    start();
    const auto b = dialled_by("b");
    EXPECT_TRUE(b->receive().has_hello());
    const auto c = c_.accept();
    EXPECT_TRUE(c->receive().has_hello());
    c->send(hello("c"));
    hear(*c);
    hear(*b);
    const auto z = dialled_by("z");
    EXPECT_TRUE(z->receive().has_hello());
    hear(*z);
    EXPECT_EQ(kept("z"), 0U);  // non-members are not recorded
    make_members(*b, 1, {"z"}, 0);
    hear(*z);
    EXPECT_EQ(kept("z"), kTheirLog);
    const auto emptied = dialled_by("z", kTheirLog + 1);
    EXPECT_EQ(emptied->receive().reject().cause(), proto::Reject::LOST_LOG);

    // A removed member is forgotten once its removal is committed. The file is written in order, so z is gone
    // by the time that y is recorded.
    make_members(*b, 2, {}, 1);
    EXPECT_EQ(kept("z"), kTheirLog);
    make_members(*b, 3, {"y"}, 2);
    make_members(*b, 4, {"y"}, 4);
    const auto y = dialled_by("y");
    EXPECT_TRUE(y->receive().has_hello());
    EXPECT_EQ(kept("y"), kTheirLog);
    EXPECT_EQ(kept("z"), 0U);
    EXPECT_EQ(kept("b"), kTheirLog);
}

// Runs node a as the only member, which makes it the leader.
class NodeAlone : public NodeAmongPeers {
  protected:
    NodeAlone() {
        settings_.peers = {{"a", {"127.0.0.1", 1}}};
        settings_.election_timeout = 200ms;
        settings_.heartbeat = 20ms;
        identity_ = bootstrap_identity(settings_);
        start();
    }

    // Holds a lease's remaining seconds, or a command's status.
    struct Awaited final : Request {
        void on_applied(const store::Response& response) override {
            result.set_value(static_cast<std::int64_t>(response.status));
        }
        void on_lease(std::int64_t seconds) override { result.set_value(seconds); }
        void on_refused(const api::Problem& problem) override {
            ADD_FAILURE() << problem.text;
            result.set_value(-1);
        }
        std::promise<std::int64_t> result;
    };
    // Runs `begin` on the node's thread. The node ends every request within kRequestTimeout.
    std::int64_t await(const std::function<void(Request&)>& begin) {
        Awaited& awaited = awaited_.emplace_back();
        std::future<std::int64_t> result = awaited.result.get_future();
        loop_->post([begin, &awaited] { begin(awaited); });
        return result.get();
    }
    template <typename Message>
    void apply(const Message& message) {
        EXPECT_EQ(await([&](Request& request) { node_->propose(request, {{}, 0, message}); }),
                  static_cast<std::int64_t>(store::Status::kOk));
    }
    std::int64_t seconds_left(store::LeaseId lease) {
        return await([&](Request& request) { node_->ask_lease(request, lease, false); });
    }
    void TearDown() override { stop(); }

    std::deque<Awaited> awaited_;
};

TEST_F(NodeAlone, StaleExpiryDoesNotAffectARegrantedLeaseId) {
    const store::LeaseId lease{7};
    apply(store::LeaseGrantRequest{lease, 3600});
    store::LeaseRevokeRequest expiry;
    await([&](Request& request) {
        expiry = node_->store().expiry(lease);
        node_->propose(request, {{}, 0, expiry});
    });
    EXPECT_EQ(seconds_left(lease), -1);

    // The leader proposes an expiry again when the first one is slow to commit.
    apply(store::LeaseGrantRequest{lease, 3600});
    apply(expiry);
    EXPECT_GT(seconds_left(lease), 0) << "a lease that the clock does not know never expires";
}

}  // namespace
}  // namespace outrider::node::node_test
