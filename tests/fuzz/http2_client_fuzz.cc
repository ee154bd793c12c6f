// Sends the input to an HTTP/2 client over a real socket, as its upstream would. The first byte chooses the
// size of the pieces.
//
// Properties: each request ends once, and no header contains a line end. Every body has its announced length.
// A request that got a response never counts as unprocessed.
#include <csignal>
#include <deque>
#include <filesystem>

#include <sys/socket.h>
#include <unistd.h>

#include "base/check.h"
#include "base/http2/client_connection.h"
#include "base/http_syntax.h"

namespace outrider {
namespace {

enum class Behaviour : std::uint8_t {
    kPlain,
    kSendLargeBody,
    kNeverFinish,
    kPauseResponse,
    kAbandonAtHead,
    kAbandonAtBody,
    kRetireAtEnd,
};

// Each run sends one request of each kind. The order determines the stream IDs, on which the corpus depends.
constexpr Behaviour kBehaviours[] = {
    Behaviour::kPlain,         Behaviour::kSendLargeBody, Behaviour::kNeverFinish, Behaviour::kPauseResponse,
    Behaviour::kAbandonAtHead, Behaviour::kAbandonAtBody, Behaviour::kRetireAtEnd};

// Sends one request, and checks the events of its response.
class Requester final : public http::ClientHandler {
  public:
    Requester(http2::ClientConnection& connection, Behaviour behaviour)
        : connection_(connection),
          stream_(&connection.begin_request(*this, Duration(0))),
          behaviour_(behaviour) {}
    ~Requester() { require(stream_ == nullptr, "each request ends"); }

  private:
    void on_connected() override {
        http::RequestHead head;
        head.bytes = "PUT";
        head.method_size = 3;
        head.framing = http::Framing::kChunked;
        stream_->start_request(head, "/", "a", 0, [](http::HeadWriter&) {});
        if (behaviour_ == Behaviour::kSendLargeBody)
            stream_->write_body(std::array<std::string_view, 1>{std::string(70'000, 'x')}, /*stable=*/false);
        if (behaviour_ != Behaviour::kNeverFinish) stream_->finish({});
    }
    void on_response_head(http::ResponseHead& head) override {
        require(stream_ != nullptr && !begun_, "no head follows the final one");
        for (const http::FieldRef& f : head.all())
            check({head.name(f), head.value(f)});
        begun_ = head.status >= 200;
        if (begun_ && head.framing != http::Framing::kChunked)
            body_bytes_left_ = head.framing == http::Framing::kLength ? head.content_length : 0;
        if (behaviour_ == Behaviour::kPauseResponse) stream_->read_disable_response();
        if (behaviour_ == Behaviour::kAbandonAtHead) end().abandon();
    }
    void on_response_body(std::span<const std::string_view> slices) override {
        require(stream_ != nullptr && begun_, "a body follows its head");
        for (const std::string_view slice : slices) {
            require(slice.size() <= body_bytes_left_.value_or(slice.size()), "a body is not too long");
            if (body_bytes_left_) *body_bytes_left_ -= slice.size();
        }
        if (behaviour_ == Behaviour::kAbandonAtBody) end().abandon();
    }
    void on_response_end(std::span<const http::Field> trailers) override {
        require(begun_ && body_bytes_left_.value_or(0) == 0, "a body is not too short");
        for (const http::Field& f : trailers)
            check(f);
        end();
        if (behaviour_ == Behaviour::kRetireAtEnd) connection_.retire();
    }
    void on_failed(const http::ClientFailure& failure) override {
        require(!begun_ || !failure.unprocessed, "a request with a response was processed");
        end();
    }
    http::ClientStream& end() {
        require(stream_ != nullptr, "a request ends once");
        return *std::exchange(stream_, nullptr);
    }
    static void check(const http::Field& f) {
        require(http::is_token(f.name) && http::is_field_text(f.value), "a field is one line");
    }

    http2::ClientConnection& connection_;
    http::ClientStream* stream_;
    const Behaviour behaviour_;
    std::optional<std::uint64_t> body_bytes_left_;
    bool begun_ = false;
};

struct Connection final : http2::ClientConnection {
    Connection(uv::Loop& on, http2::ClientScratch& scratch) : ClientConnection(on, scratch) {}
    ~Connection() override { loop().stop(); }
};

// Connects `connection` to a new Unix socket, and returns the descriptor of the upstream's end.
int open_to_self(Connection& connection) {
    const std::string path =
        std::filesystem::temp_directory_path() / ("http2-fuzz-" + std::to_string(::getpid()));
    const uv::SocketAddress address = *uv::SocketAddress::parse("unix:" + path, 0);
    const int listener = ::socket(AF_UNIX, SOCK_STREAM, 0);
    require(::bind(listener, address.raw(), address.size()) == 0 && ::listen(listener, 1) == 0,
            "a socket listens");
    connection.open(address, {}, std::chrono::hours(1), std::chrono::hours(1));
    const int accepted = ::accept4(listener, nullptr, nullptr, SOCK_NONBLOCK);
    ::close(listener);
    ::unlink(path.c_str());
    return accepted;
}

void run(std::string_view input, std::size_t piece) {
    uv::Loop loop;
    http2::ClientScratch scratch;
    auto* const connection = new Connection(loop, scratch);
    const int upstream = open_to_self(*connection);
    std::deque<Requester> requesters;
    for (const Behaviour behaviour : kBehaviours)
        requesters.emplace_back(*connection, behaviour);
    int turn = 0;
    std::function<void()> send_next_piece = [&] {
        if (input.empty()) {
            ::shutdown(upstream, SHUT_WR);
            return;
        }

        // The first piece contains the SETTINGS. The requests then need a few loop iterations to be sent.
        ++turn;
        if (turn == 1 || turn > 5) {
            const std::string_view bytes = input.substr(0, piece);
            ::send(upstream, bytes.data(), bytes.size(), 0);
            input.remove_prefix(bytes.size());
            piece += piece / 2;
        }
        loop.post(send_next_piece);
    };
    loop.post(send_next_piece);
    loop.run();
    ::close(upstream);
}

}  // namespace
}  // namespace outrider

extern "C" int LLVMFuzzerTestOneInput(const std::uint8_t* data, std::size_t size) {
    if (size == 0) return 0;
    std::signal(SIGPIPE, SIG_IGN);
    outrider::run({reinterpret_cast<const char*>(data) + 1, size - 1}, 8 + std::size_t{data[0]} * data[0]);
    return 0;
}
