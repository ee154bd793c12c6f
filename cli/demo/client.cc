#include "cli/demo/client.h"

#include <algorithm>
#include <sstream>

#include "base/bytes.h"

namespace outrider::cli::tour {

std::string loopback(Port port) {
    return fmt::format("127.0.0.1:{}", port);
}

http::FetchRequest balance_request(std::size_t number) {
    constexpr std::size_t kAccounts = 100;
    return {.path = fmt::format("/accounts/{}", 1 + number % kAccounts)};
}

http::FetchRequest payment_request(const std::string& reference) {
    return {.method = "POST",
            .path = "/transfers",
            .fields = "Content-Type: application/json\r\n",
            .body = R"({"from":1,"to":2,"amount":100,"reference":")" + reference + R"("})"};
}

http::FetchRequest keyed_payment_request(const std::string& key) {
    http::FetchRequest request = payment_request(key);
    request.fields += "Idempotency-Key: " + key + "\r\n";
    return request;
}

HttpResponse ask(Port port, http::FetchRequest request) {
    request.timeout = kPatience;
    request.body_bytes_max = 1024 * 1024;
    const auto response = http_call({.host = "127.0.0.1", .port = port}, std::move(request));
    return response ? *response : HttpResponse{};
}

std::size_t metric(Port admin_port, const std::string& prefix) {
    std::istringstream lines(ask(admin_port, {.path = "/metrics"}).body);
    std::size_t sum = 0;
    bool found = false;
    for (std::string line; std::getline(lines, line);) {
        if (!line.starts_with(prefix)) continue;
        found = true;
        sum += parse_decimal(line.substr(line.rfind(' ') + 1)).value_or(0);
    }
    check(found, fmt::format("the process at {} reports no metric {}", loopback(admin_port), prefix));
    return sum;
}

Load::Load(LoadPlan plan) : plan_(std::move(plan)) {
    loop_.post([this] { on_interval(); });
    thread_ = std::thread([this] {
        loop_.run();
        in_flight_.clear();
    });
}

Load::~Load() {
    loop_.stop();
    thread_.join();
}

Tally Load::tally() const {
    const std::lock_guard lock(tally_mutex_);
    return tally_;
}

void Load::on_interval() {
    for (std::size_t i = 0; i < plan_.per_interval; ++i) {
        if (sent_ == plan_.total) return;
        if (in_flight_.size() < plan_.in_flight_max) send_next();
    }
    loop_.after(plan_.interval, [this] { on_interval(); });
}

void Load::send_next() {
    const std::size_t number = sent_++;
    http::FetchRequest request = plan_.request(number);
    request.timeout = kPatience;
    const auto on_done = [this, number, start = loop_.now()](const Result<HttpResponse>& response) {
        count(response, loop_.now() - start);
        in_flight_.erase(number);
    };
    in_flight_[number] =
        start_http_call(loop_, {.host = "127.0.0.1", .port = plan_.port}, std::move(request), {}, on_done);
}

void Load::count(const Result<HttpResponse>& response, Duration took) {
    const std::lock_guard lock(tally_mutex_);
    if (response && response->status >= 200 && response->status < 300) {
        ++tally_.succeeded;
    } else {
        ++tally_.failed;
    }
    tally_.longest = std::max(tally_.longest, took);
}

}  // namespace outrider::cli::tour
