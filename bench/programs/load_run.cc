#include "bench/programs/load_run.h"

#include <algorithm>
#include <cstdio>
#include <deque>
#include <string_view>
#include <vector>

#include <sys/resource.h>

#include "bench/programs/cpu_use.h"
#include "bench/programs/histogram.h"
#include "bench/programs/load_connection.h"
#include "bench/programs/net.h"

namespace outrider::bench {
namespace {

constexpr double kSecond = 1e9;
// A key is a UUID, because those cost a store the most.
constexpr std::string_view kKeyPlace = "00000000-0000-4000-8000-000000000000";  // placeholder for the key
constexpr std::string_view kNumberPlace = "########";                           // placeholder for a number
constexpr std::uint64_t kCountedRunMax = 300'000'000'000;                       // callgrind slows a proxy

std::uint64_t own_cpu_ns() {
    rusage use{};
    getrusage(RUSAGE_SELF, &use);
    const auto nanoseconds = [](const timeval& t) {
        return static_cast<std::uint64_t>(t.tv_sec) * 1'000'000'000 +
               static_cast<std::uint64_t>(t.tv_usec) * 1000;
    };
    return nanoseconds(use.ru_utime) + nanoseconds(use.ru_stime);
}

void write_hex(char* out, std::uint64_t value, int digits) {
    for (int shift = 4 * (digits - 1); shift >= 0; shift -= 4)
        *out++ = "0123456789abcdef"[(value >> shift) & 15];
}

// A prepared request whose key and numbers, if it has any, can be changed.
class Request {
  public:
    Request(const LoadOptions& options, const std::string& path)
        : text_(make_request(options, path)),
          key_(options.keys == Keys::kNone ? std::string::npos : text_.find(kKeyPlace)) {
        if (options.numbers == 0) return;
        for (std::size_t at = text_.find(kNumberPlace); at != std::string::npos;
             at = text_.find(kNumberPlace, at + kNumberPlace.size()))
            numbers_.push_back(at);
    }

    const std::string& text() const { return text_; }
    // Returns whether the request's bytes change from one send to the next.
    bool changes() const { return key_ != std::string::npos || !numbers_.empty(); }
    void set_key(std::uint64_t of_process, std::uint64_t number) {
        write_hex(&text_[key_], of_process >> 16, /*digits=*/8);
        write_hex(&text_[key_ + kKeyPlace.find('-') + 1], of_process, /*digits=*/4);
        write_hex(&text_[key_ + kKeyPlace.rfind('-') + 1], number, /*digits=*/12);
    }
    void set_numbers(std::uint64_t number) {
        for (const std::size_t at : numbers_)
            write_hex(&text_[at], number, static_cast<int>(kNumberPlace.size()));
    }

  private:
    std::string text_;
    std::size_t key_;
    std::vector<std::size_t> numbers_;
};

// Counters at one instant; the difference of two describes the measured window.
struct Reading {
    std::uint64_t at_ns = 0;
    std::uint64_t responses = 0;
    std::uint64_t replayed = 0;
    std::uint64_t bytes = 0;
    std::uint64_t own_cpu_ns = 0;
    CpuUse target;
};

void print_latencies(const char* name, const Histogram& h) {
    std::printf(
        "\"%s\":{\"count\":%llu,\"mean\":%.2f,\"p50\":%.2f,\"p90\":%.2f,\"p99\":%.2f,"
        "\"p99.9\":%.2f,\"max\":%.2f}",
        name, static_cast<unsigned long long>(h.count()), h.mean() / 1e3, h.quantile(0.5) / 1e3,
        h.quantile(0.9) / 1e3, h.quantile(0.99) / 1e3, h.quantile(0.999) / 1e3,
        static_cast<double>(h.max()) / 1e3);
}

class LoadRun {
  public:
    explicit LoadRun(const LoadOptions& options)
        : options_(options),
          key_of_process_(options.keys == Keys::kUnique ? now_ns() : 0),
          request_(options, options.path),
          slow_request_(options, options.slow_path),
          connections_(options.connections),
          in_free_list_(connections_.size(), false) {}

    int run() {
        for (LoadConnection& connection : connections_)
            open(connection);
        if (open_connections() == 0) die("cannot connect to 127.0.0.1:" + std::to_string(options_.port));
        start_ns_ = now_ns();
        if (!counted()) {
            measure_from_ns_ = start_ns_ + static_cast<std::uint64_t>(options_.warmup * kSecond);
            end_ns_ = measure_from_ns_ + static_cast<std::uint64_t>(options_.seconds * kSecond);
        }
        begin_when_due();
        for (LoadConnection& connection : connections_)
            ready_to_send(connection);
        while (!over()) {
            if (open_loop()) send_due();
            turn();
            begin_when_due();
        }
        const Reading end = read_counters();
        if (open_loop()) record_unfinished(end.at_ns);
        if (!measuring_) die("lost every connection before the measured window");
        print(end);
        return 0;
    }

  private:
    bool counted() const { return options_.requests > 0; }
    bool open_loop() const { return options_.rate > 0; }

    std::size_t open_connections() const {
        std::size_t count = 0;
        for (const LoadConnection& connection : connections_)
            count += connection.is_open() ? 1 : 0;
        return count;
    }

    void begin_when_due() {
        if (measuring_ || now_ns() < measure_from_ns_) return;
        measuring_ = true;
        begin_ = read_counters();
    }

    bool over() {
        const std::uint64_t now = now_ns();
        if (nothing_open_) return true;
        if (!counted()) return now >= end_ns_;
        return responses_ + errors_ >= options_.requests || now - start_ns_ > kCountedRunMax;
    }

    bool may_send() const { return counted() ? sent_ < options_.requests : now_ns() < end_ns_; }

    void open(LoadConnection& connection) {
        if (connection.open(options_.port, epoll_)) return;
        ++errors_;
        if (open_connections() == 0) nothing_open_ = true;
    }

    // This runs for a new connection and after every response.
    void ready_to_send(LoadConnection& connection) {
        if (!connection.is_open()) return;
        if (open_loop()) {
            const auto index = static_cast<std::size_t>(&connection - connections_.data());
            if (in_free_list_[index]) return;
            in_free_list_[index] = true;
            free_.push_back(index);
            return;
        }
        while (connection.outstanding() < options_.depth && may_send()) {
            const std::uint64_t now = now_ns();
            send(connection, now, now);
        }
    }

    void send(LoadConnection& connection, std::uint64_t scheduled, std::uint64_t now) {
        const bool slow = options_.slow_every > 0 && sent_ % options_.slow_every == 0;
        Request& request = slow ? slow_request_ : request_;
        if (request.changes()) {
            if (options_.keys != Keys::kNone)
                request.set_key(key_of_process_,
                                options_.keys == Keys::kPool ? sent_ % options_.keys_in_pool : sent_);
            if (options_.numbers > 0) request.set_numbers(sent_ % options_.numbers);
            connection.send_copy(request.text(), {scheduled, now, slow});
        } else {
            connection.send(request.text(), {scheduled, now, slow});
        }
        ++sent_;
    }

    std::uint64_t next_scheduled_ns() const {
        return start_ns_ + static_cast<std::uint64_t>(static_cast<double>(sent_) * kSecond / options_.rate);
    }

    // Sends the requests that are due, as long as there are idle connections. The others remain due.
    void send_due() {
        const std::uint64_t now = now_ns();
        for (std::uint64_t due = next_scheduled_ns(); due <= now && !free_.empty();
             due = next_scheduled_ns()) {
            const std::size_t index = free_.front();
            free_.pop_front();
            in_free_list_[index] = false;
            if (connections_[index].is_open()) send(connections_[index], due, now_ns());
        }
    }

    std::uint64_t time_to_wait() const {
        const std::uint64_t now = now_ns();
        std::uint64_t until = measuring_ ? end_ns_ : measure_from_ns_;
        if (counted()) until = now + 100'000'000;
        if (open_loop() && !free_.empty()) until = std::min(until, next_scheduled_ns());
        return until > now ? until - now : 0;
    }

    void turn() {
        for (const epoll_event& event : epoll_.wait(time_to_wait())) {
            auto& connection = *static_cast<LoadConnection*>(event.data.ptr);
            const std::uint64_t had = connection.bytes_received();
            completed_.clear();
            const bool alive = connection.on_event(event.events, completed_);
            bytes_ += connection.bytes_received() - had;
            for (const Completed& response : completed_)
                record(response);
            if (!alive) reopen(connection);
            if (!alive || !completed_.empty()) ready_to_send(connection);
        }
    }

    void reopen(LoadConnection& connection) {
        errors_ += connection.outstanding();
        ++reconnects_;
        connection.close();
        open(connection);
    }

    void record(const Completed& response) {
        ++responses_;
        if (response.status != 200) ++non_200_;
        if (response.replayed) ++replayed_;
        const Sent& request = response.request;
        if (!measuring_) return;
        const std::uint64_t latency = response.completed_ns - request.scheduled_ns;
        if (request.slow) {
            slow_.record(latency);
        } else {
            from_schedule_.record(latency);
            from_send_.record(response.completed_ns - request.sent_ns);
        }
    }

    // In an open loop, a request that is unfinished at the end counts with the time that it has waited, if
    // that exceeds the median. Otherwise, a stall at the very end would go unnoticed.
    void record_unfinished(std::uint64_t now) {
        const auto usual = static_cast<std::uint64_t>(from_schedule_.quantile(0.5));
        const auto add = [&](std::uint64_t scheduled) {
            ++unfinished_;
            if (now > scheduled && now - scheduled > usual) from_schedule_.record(now - scheduled);
        };
        for (const LoadConnection& connection : connections_) {
            for (const Sent& request : connection.waiting()) {
                if (!request.slow) add(request.scheduled_ns);
            }
        }
        for (; next_scheduled_ns() < end_ns_; ++sent_)
            add(next_scheduled_ns());
    }

    Reading read_counters() const {
        return {now_ns(), responses_, replayed_, bytes_, own_cpu_ns(), cpu_use_of(options_.pids)};
    }

    void print(const Reading& end) const {
        const double seconds = static_cast<double>(end.at_ns - begin_.at_ns) / kSecond;
        const std::uint64_t responses = end.responses - begin_.responses;
        const double per_request_us = responses == 0 ? 0 : 1e-3 / static_cast<double>(responses);
        const CpuUse target = end.target - begin_.target;
        const double ticks = static_cast<double>(target.user_ticks + target.system_ticks);
        std::printf(
            "{\"requests\":%llu,\"seconds\":%.4f,\"rps\":%.1f,\"errors\":%llu,\"non_200\":%llu,"
            "\"reconnects\":%llu,\"unanswered\":%llu,\"replayed\":%llu,\"bytes_per_second\":%.0f,",
            static_cast<unsigned long long>(responses), seconds, static_cast<double>(responses) / seconds,
            static_cast<unsigned long long>(errors_), static_cast<unsigned long long>(non_200_),
            static_cast<unsigned long long>(reconnects_), static_cast<unsigned long long>(unfinished_),
            static_cast<unsigned long long>(end.replayed - begin_.replayed),
            static_cast<double>(end.bytes - begin_.bytes) / seconds);
        std::printf("\"cpu_us\":%.3f,\"cpu_share\":%.4f,\"system_share\":%.3f,\"load_cpu_us\":%.3f,",
                    static_cast<double>(target.run_ns) * per_request_us,
                    static_cast<double>(target.run_ns) / kSecond / seconds,
                    ticks > 0 ? static_cast<double>(target.system_ticks) / ticks : 0.0,
                    static_cast<double>(end.own_cpu_ns - begin_.own_cpu_ns) * per_request_us);
        print_latencies("latency_us", from_schedule_);
        std::printf(",");
        print_latencies("latency_from_send_us", from_send_);
        std::printf(",");
        print_latencies("slow_us", slow_);
        std::printf("}\n");
    }

    const LoadOptions& options_;
    const std::uint64_t key_of_process_;
    Request request_;
    Request slow_request_;
    Epoll epoll_;
    std::vector<LoadConnection> connections_;
    std::deque<std::size_t> free_;  // open loop: idle, oldest first
    std::vector<bool> in_free_list_;
    std::vector<Completed> completed_;

    std::uint64_t start_ns_ = 0;
    std::uint64_t measure_from_ns_ = 0;
    std::uint64_t end_ns_ = 0;
    bool measuring_ = false;
    bool nothing_open_ = false;
    Reading begin_;

    std::uint64_t sent_ = 0;
    std::uint64_t responses_ = 0;
    std::uint64_t errors_ = 0;
    std::uint64_t non_200_ = 0;
    std::uint64_t replayed_ = 0;
    std::uint64_t reconnects_ = 0;
    std::uint64_t unfinished_ = 0;
    std::uint64_t bytes_ = 0;
    Histogram from_schedule_;
    Histogram from_send_;
    Histogram slow_;
};

}  // namespace

std::string make_request(const LoadOptions& options, const std::string& path) {
    constexpr std::uint64_t kChunk = std::uint64_t{16} * 1024;
    std::string request = (options.body.empty() ? "GET " : "POST ") + path +
                          " HTTP/1.1\r\nHost: 127.0.0.1:" + std::to_string(options.port) +
                          "\r\nUser-Agent: bench/1\r\nAccept: */*\r\n";
    for (unsigned i = 0; i < options.extra_fields; ++i) {
        const std::string number = std::to_string(i + 100).substr(1);
        request += "X-Trace-" + number + ": 0123456789abcdef0123\r\n";
    }
    if (options.keys != Keys::kNone && options.body.find(kKeyPlace) == std::string::npos)
        request += "Idempotency-Key: \"" + std::string(kKeyPlace) + "\"\r\n";
    if (options.body.empty()) return request + "\r\n";
    request += "Content-Type: " + options.content_type + "\r\n";
    if (!options.chunked)
        return request + "Content-Length: " + std::to_string(options.body.size()) + "\r\n\r\n" + options.body;
    request += "Transfer-Encoding: chunked\r\n\r\n";
    for (std::size_t at = 0; at < options.body.size(); at += kChunk) {
        const std::string chunk = options.body.substr(at, kChunk);
        char line[32];
        std::snprintf(line, sizeof line, "%zx\r\n", chunk.size());
        request += line + chunk + "\r\n";
    }
    return request + "0\r\n\r\n";
}

int run_load(const LoadOptions& options) {
    return LoadRun(options).run();
}

}  // namespace outrider::bench
