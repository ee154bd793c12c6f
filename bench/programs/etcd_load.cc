// outrider-bench-etcd: loads a control plane through etcd's v3 gRPC API, as etcd's own clients do.
//
// A watched put's value is its number. So each event identifies its put, and a missed or duplicate event is
// detected.
#include <algorithm>
#include <charconv>
#include <csignal>
#include <cstdio>
#include <cstdlib>
#include <deque>
#include <string>
#include <string_view>
#include <vector>

#include <sys/prctl.h>

#include "bench/programs/cpu_use.h"
#include "bench/programs/grpc_connection.h"
#include "bench/programs/histogram.h"
#include "bench/programs/net.h"

namespace outrider::bench {
namespace {

constexpr std::uint64_t kTimeoutNs = 30'000'000'000;
constexpr std::size_t kValueBytes = 100;
constexpr std::string_view kPut = "/etcdserverpb.KV/Put";

constexpr const char* kUsage = R"(usage: outrider-bench-etcd --port PORT[,PORT…] [options]

Clients of etcd's gRPC API on 127.0.0.1. Each sends its next call when it has its response. Prints one JSON object.

  --call KIND       put (100 bytes; the default), read, serializable, or watch: the clients watch one key,
                    and a put goes to the first port when all have seen the previous one
  --clients N       default 1
  --connections N   shared by the clients, spread over the ports (default: one for each client)
  --keys N          default 10,000; a read of a key that does not exist counts as an error
  --seconds S       length of the measured window (default 2)
  --warmup S        default 0.3
  --requests N      ends after N responses instead, without a warm-up
  --pids PID,PID    report the CPU time these processes used within the measured window
)";

struct Options {
    std::vector<std::uint16_t> ports;
    std::vector<pid_t> pids;
    std::string_view call = "put";
    std::size_t clients = 1;
    std::size_t connections = 0;
    std::uint64_t keys = 10'000;
    std::uint64_t requests = 0;
    double seconds = 2;
    double warmup = 0.3;
};

[[noreturn]] void usage_error(const std::string& reason) {
    std::fprintf(stderr, "outrider-bench-etcd: %s (--help shows the options)\n", reason.c_str());
    std::exit(2);
}

template <typename Number>
Number number(std::string_view text) {
    Number out{};
    const auto [end, error] = std::from_chars(text.data(), text.data() + text.size(), out);
    if (error != std::errc() || end != text.data() + text.size() || out < Number{})
        usage_error("not a number that fits here: " + std::string(text));
    return out;
}

template <typename Number>
std::vector<Number> numbers(std::string_view text) {
    std::vector<Number> out;
    for (std::size_t comma = 0; comma != std::string_view::npos; text.remove_prefix(comma + 1)) {
        comma = text.find(',');
        out.push_back(number<Number>(text.substr(0, comma)));
        if (comma == std::string_view::npos) break;
    }
    return out;
}

Options parse(const std::vector<std::string_view>& arguments) {
    Options options;
    for (std::size_t i = 0; i < arguments.size(); i += 2) {
        const std::string_view name = arguments[i];
        if (name == "--help") {
            std::fputs(kUsage, stdout);
            std::exit(0);
        }
        if (i + 1 == arguments.size()) usage_error(std::string(name) + " wants a value");
        const std::string_view value = arguments[i + 1];
        if (name == "--port") {
            options.ports = numbers<std::uint16_t>(value);
        } else if (name == "--pids") {
            options.pids = numbers<pid_t>(value);
        } else if (name == "--call") {
            options.call = value;
        } else if (name == "--clients") {
            options.clients = number<std::size_t>(value);
        } else if (name == "--connections") {
            options.connections = number<std::size_t>(value);
        } else if (name == "--keys") {
            options.keys = number<std::uint64_t>(value);
        } else if (name == "--requests") {
            options.requests = number<std::uint64_t>(value);
        } else if (name == "--seconds") {
            options.seconds = number<double>(value);
        } else if (name == "--warmup") {
            options.warmup = number<double>(value);
        } else {
            usage_error("unknown option " + std::string(name));
        }
    }
    if (options.ports.empty()) usage_error("--port is missing");
    if (options.clients == 0 || options.keys == 0) usage_error("--clients and --keys must be at least 1");
    const std::string_view call = options.call;
    if (call != "put" && call != "read" && call != "serializable" && call != "watch")
        usage_error("unknown call " + std::string(call));
    if (options.connections == 0) options.connections = options.clients;
    return options;
}

// The numbers of the fields are those of etcd's rpc.proto and kv.proto.
class EtcdLoad {
  public:
    explicit EtcdLoad(const Options& options) : options_(options), clients_(options.clients) {
        for (std::size_t i = 0; i < options.connections; ++i)
            connections_.emplace_back(options.ports[i % options.ports.size()], epoll_);
        for (std::size_t i = 0; i < clients_.size(); ++i)
            clients_[i].connection = &connections_[i % options.connections];
    }

    void run() {
        options_.call == "watch" ? start_watchers() : start_callers();
        for (GrpcConnection& connection : connections_)
            connection.write();
        if (options_.requests == 0) {
            await([this] { return responses_ > 0; });
            run_for(options_.warmup);
            responses_ = 0;
            latencies_ = {};
        }
        const CpuUse before = cpu_use_of(options_.pids);
        const std::uint64_t begun = now_ns();
        if (options_.requests == 0) {
            run_for(options_.seconds);
        } else {
            await([this] { return responses_ >= options_.requests; });
        }
        const std::uint64_t over = now_ns();
        print(static_cast<double>(over - begun) / 1e9, cpu_use_of(options_.pids) - before);
    }

  private:
    struct Client {
        GrpcConnection* connection = nullptr;
        GrpcCall call;
        std::uint64_t sent_ns = 0;
        std::uint64_t next_put = 0;  // the put that a watcher expects next
    };

    void start_callers() {
        for (Client& client : clients_) {
            client.call.on_message = [this](std::string_view response) {
                if (options_.call != "put" && !take_field(response, 2)) ++errors_;
            };
            client.call.on_end = [this, &client](bool ok) {
                if (!ok) ++errors_;
                count(client.sent_ns);
                call(client);
            };
            call(client);
        }
    }

    void call(Client& client) {
        if (options_.requests != 0 && sent_ == options_.requests) return;
        const bool puts = options_.call == "put";
        std::string request = bytes_field(1, std::to_string(sent_++ % options_.keys));
        if (puts) request += bytes_field(2, std::string(kValueBytes, 'v'));
        if (options_.call == "serializable") request += {7 << 3, 1};
        client.sent_ns = now_ns();
        client.connection->start(client.call, puts ? kPut : "/etcdserverpb.KV/Range", request);
    }

    void start_watchers() {
        writer_.connection = &connections_.emplace_back(options_.ports.front(), epoll_);
        writer_.call.on_message = [](std::string_view) {};
        writer_.call.on_end = [this](bool ok) {
            if (!ok) die("a put was refused");
            put_when_all_have_heard();
        };
        // An earlier run may have left a put in flight, so each run has its own key.
        watched_ = bytes_field(1, "watched-" + std::to_string(now_ns()));
        awaited_ = clients_.size();
        for (Client& client : clients_) {
            client.call.on_message = [this, &client](std::string_view response) { hear(client, response); };
            client.call.on_end = [](bool) { die("the server ended a watch"); };
            client.connection->start(client.call, "/etcdserverpb.Watch/Watch", bytes_field(1, watched_),
                                     true);
        }
    }

    void hear(Client& watcher, std::string_view response) {
        if (std::string_view created = response; take_field(created, 3)) put_when_all_have_heard();
        while (auto event = take_field(response, 11)) {
            std::string_view pair = take_field(*event, 2).value_or("");
            const auto put = number<std::uint64_t>(take_field(pair, 5).value_or(""));
            if (put != watcher.next_put) ++errors_;
            watcher.next_put = put + 1;
            count(writer_.sent_ns);
            put_when_all_have_heard();
        }
    }

    void put_when_all_have_heard() {
        --awaited_;
        if (awaited_ > 0) return;
        awaited_ = clients_.size() + 1;  // the events and the response
        writer_.sent_ns = now_ns();
        writer_.connection->start(writer_.call, kPut, watched_ + bytes_field(2, std::to_string(sent_++)));
    }

    void count(std::uint64_t sent_ns) {
        ++responses_;
        progress_ns_ = now_ns();
        latencies_.record(progress_ns_ - sent_ns);
    }

    void run_for(double seconds) {
        const std::uint64_t end = now_ns() + static_cast<std::uint64_t>(seconds * 1e9);
        await([end] { return now_ns() >= end; });
    }

    template <typename Condition>
    void await(Condition condition) {
        while (!condition()) {
            if (now_ns() - progress_ns_ > kTimeoutNs) die("no response for 30 s");
            for (const epoll_event& event : epoll_.wait(10'000'000))
                static_cast<GrpcConnection*>(event.data.ptr)->read();
            if (writer_.connection != nullptr) writer_.connection->write();
        }
    }

    // A watcher's event counts as a response, and a lost, repeated or reordered one as an error.
    void print(double seconds, const CpuUse& used) const {
        const double responses = static_cast<double>(std::max<std::uint64_t>(responses_, 1));
        std::printf(
            "{\"requests\":%llu,\"errors\":%llu,\"seconds\":%.4f,\"rps\":%.1f,\"cpu_us\":%.3f,"
            "\"latency_us\":{\"p50\":%.2f,\"p99\":%.2f}}\n",
            static_cast<unsigned long long>(responses_), static_cast<unsigned long long>(errors_), seconds,
            static_cast<double>(responses_) / seconds, static_cast<double>(used.run_ns) / 1e3 / responses,
            latencies_.quantile(0.5) / 1e3, latencies_.quantile(0.99) / 1e3);
    }

    const Options& options_;
    Epoll epoll_;
    std::vector<Client> clients_;
    Client writer_;  // puts the watched key
    std::deque<GrpcConnection> connections_;
    std::string watched_;  // an encoded field
    std::uint64_t awaited_ = 0;
    std::uint64_t sent_ = 0;
    std::uint64_t responses_ = 0;
    std::uint64_t errors_ = 0;
    std::uint64_t progress_ns_ = now_ns();
    Histogram latencies_;
};

}  // namespace
}  // namespace outrider::bench

int main(int argc, char** argv) {
    using namespace outrider::bench;
    const Options options = parse({argv + 1, argv + argc});
    std::signal(SIGPIPE, SIG_IGN);
    // The default timer slack of 50 us would be measured as latency.
    prctl(PR_SET_TIMERSLACK, 1);
    raise_open_files(options.connections + 64);
    EtcdLoad(options).run();
}
