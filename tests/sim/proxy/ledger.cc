#include "tests/sim/proxy/ledger.h"

#include <algorithm>
#include <cctype>

#include "base/check.h"

namespace outrider::sim_proxy {
namespace {

bool is_safe(std::string_view method) {
    return method == "GET" || method == "HEAD" || method == "OPTIONS";
}

bool is_idempotent(std::string_view method) {
    return is_safe(method) || method == "PUT" || method == "DELETE";
}

bool starts_with_method(std::string_view head, std::string_view method) {
    return std::equal(method.begin(), method.end(), head.begin(),
                      [](char upper, char lower) { return std::tolower(upper) == lower; });
}

}  // namespace

// The sizes fall on both sides of the limits for buffering a body for a retry: 1 KiB and 64 KiB.
std::size_t Ledger::body_size() {
    if (scenario_.names_service && world_.dice().chance(0.02)) return 200'000;
    return world_.dice().chance(0.01) ? 70'000 : world_.dice().one_of<std::size_t>({0, 20, 20, 300, 2000});
}

bool Ledger::may_repeat(const Operation& operation) const {
    return (is_idempotent(operation.method) && !is_stored(operation)) || scenario_.safe ||
           (operation.keyed && scenario_.upstream_deduplicates);
}

bool Ledger::is_stored(const Operation& operation) const {
    return scenario_.stores_keys && operation.keyed && !is_safe(operation.method) &&
           operation.method != "LOCK";
}

std::size_t Ledger::new_request() {
    Dice& dice = world_.dice();
    if (timed_out_ && dice.chance(0.8)) {
        requests_.push_back({*std::exchange(timed_out_, std::nullopt)});
        return requests_.size() - 1;
    }
    const double repeats = scenario_.stores_keys ? 0.45 : 0.1;
    if (!operations_.empty() && dice.chance(repeats)) {
        requests_.push_back({dice.below(operations_.size())});
        return requests_.size() - 1;
    }
    Operation operation;
    operation.method = dice.one_of({"GET", "GET", "GET", "GET", "HEAD", "OPTIONS", "PUT", "DELETE", "POST",
                                    "POST", "POST", "POST", "PATCH", "LOCK"});
    if (conditions_ == Conditions::kSlow && dice.chance(0.7)) operation.method = "POST";
    if (operation.method == "PUT" || !is_idempotent(operation.method)) {
        operation.body = make_body(operations_.size(), body_size());
        operation.keyed = dice.chance(scenario_.stores_keys ? 0.8 : 0.4);
    }
    requests_.push_back({operations_.size()});
    operations_.push_back(std::move(operation));
    return requests_.size() - 1;
}

// For a body above max_request, the fingerprint includes the declared length, so all retries of that body
// must use the same framing.
bool Ledger::sends_chunks(std::size_t request) {
    const bool drawn = world_.dice().chance(0.3);
    const Operation& operation = operation_of(request);
    return is_stored(operation) && operation.body.size() > 1024 ? requests_[request].operation % 3 == 0
                                                                : drawn;
}

std::string Ledger::head_of(std::size_t request) const {
    const std::size_t number = requests_[request].operation;
    const Operation& operation = operations_[number];
    std::string head = fmt::format("{} /operation/{} HTTP/1.1\r\nHost: app\r\nX-Number: {}\r\n",
                                   operation.method, number, request);
    if (number % 4 == 3) head += "Cookie: session=1\r\n";
    if (operation.keyed) head += fmt::format("Idempotency-Key: \"key-{}\"\r\n", number);
    return head;
}

void Ledger::on_response(std::size_t request, const MessageReader& response) {
    ++received_;
    const Operation& operation = operation_of(request);
    const auto status = static_cast<int>(response.number_after("http/1.1 ").value_or(0));
    const std::optional<std::size_t> number = response.number_after("\nx-response: ");
    world_.trace("request {} gets status {}", request, status);
    requests_[request].refused =
        status == 503 && response.has("\nretry-after:") && response.has("\nproxy-status:");
    check_refusal(request);
    if (response.has("\noutrider-service:"))
        world_.violate(fmt::format("the response to request {} has Outrider-Service", request));
    if (!number) {
        ++own_errors_;
        requests_[request].timed_out = status == 504;
        if (status == 504 && is_stored(operation)) timed_out_ = requests_[request].operation;
        check_unknown(request, response);
        const bool conflict = status == 409 && is_stored(operation);
        if (status < 400 || (must_succeed() && !conflict))
            world_.violate(fmt::format("request {} got status {} from the sidecar itself", request, status));
        return;
    }
    const Response& sent = responses_.at(*number);
    if (sent.request != request) {
        if (requests_[sent.request].operation != requests_[request].operation || !is_stored(operation))
            world_.violate(fmt::format("request {} got the response to request {}", request, sent.request));
        ++replayed_;
        replayed_late_ += requests_[sent.request].timed_out;
    }
    if (status != sent.status || (operation.method != "HEAD" && response.body() != sent.body))
        world_.violate(fmt::format("request {} got a changed or cut response that looks complete", request));
}

void Ledger::check_refusal(std::size_t request) {
    if (scenario_.safe || is_safe(operation_of(request).method)) return;
    if (requests_[request].refused && requests_[request].executions > 0)
        world_.violate(fmt::format("request {} was executed, but its client got a refusal", request));
}

void Ledger::check_unknown(std::size_t request, const MessageReader& response) {
    const bool retried = may_repeat(operation_of(request)) && scenario_.attempts > 1;
    if (conditions_ == Conditions::kFaulty || scenario_.limited || retried) return;
    if (response.body().find("idempotency:unknown") != std::string::npos)
        world_.violate(
            fmt::format("the key of request {} is unknown, although its upstream responds", request));
}

void Ledger::on_no_response(std::size_t request) {
    ++incomplete_;
    world_.trace("request {} gets no complete response", request);
    if (must_succeed())
        world_.violate(fmt::format("request {} got no response, although nothing failed", request));
}

std::size_t Ledger::on_arrival(const MessageReader& message) {
    const std::size_t number = message.number_after("\nx-number: ").value_or(requests_.size());
    require(number < requests_.size(), "an upstream gets only the requests of clients");
    Request& request = requests_[number];
    if (message.number_after(" /operation/") != request.operation ||
        !starts_with_method(message.head(), operation_of(number).method))
        world_.violate(fmt::format("request {} reached an upstream with another method or target", number));
    if (message.has("\noutrider-service: app") != scenario_.names_service)
        world_.violate(fmt::format("request {} reached an upstream with a wrong Outrider-Service", number));
    const Operation& operation = operation_of(number);
    if (is_stored(operation) && message.number_after("\noutrider-deadline-ms: ").value_or(0) < 59'000)
        world_.violate(fmt::format("the deadline of request {} leaves no time for a late response", number));
    const bool safe = scenario_.safe || is_safe(operation.method);
    const unsigned implicit_retries = safe ? 2 : 1;
    unsigned allowed = scenario_.attempts + (is_stored(operation) ? 0 : implicit_retries);
    if (operation.keyed && scenario_.upstream_deduplicates) allowed = std::max(allowed, 2U);
    ++request.arrivals;
    if (request.arrivals > allowed)
        world_.violate(fmt::format("request {} was sent {} times, but its route allows {}", number,
                                   request.arrivals, allowed));
    return number;
}

void Ledger::check_body(std::size_t request, const std::string& body) {
    if (body != operation_of(request).body)
        world_.violate(fmt::format("request {} reached an upstream with another body", request));
}

void Ledger::on_execution(std::size_t request) {
    Operation& operation = operations_[requests_[request].operation];
    world_.trace("request {} is executed", request);
    ++requests_[request].executions;
    ++operation.executions;
    check_refusal(request);
    if (may_repeat(operation)) return;
    if (requests_[request].executions > 1) {
        world_.violate(fmt::format("request {}, a {}, was executed twice", request, operation.method));
    } else if (is_stored(operation) && operation.executions > 1) {
        world_.violate(fmt::format("request {} was executed, and so was another one with its key", request));
    }
}

std::size_t Ledger::new_response(std::size_t request, int status) {
    responses_.push_back({request, status, make_body(~responses_.size(), body_size())});
    return responses_.size() - 1;
}

std::vector<std::pair<std::string_view, std::uint64_t>> Ledger::counts() const {
    std::uint64_t resent = 0, idempotent = 0, permitted = 0, guarded = 0;
    for (const Request& request : requests_) {
        const Operation& operation = operations_[request.operation];
        resent += request.arrivals > 1;
        guarded += request.executions == 1 && !may_repeat(operation);
        if (request.executions > 1) ++(is_idempotent(operation.method) ? idempotent : permitted);
    }
    return {{"requests", requests_.size()},
            {"responses", received_},
            {"errors of the sidecar", own_errors_},
            {"cut or missing responses", incomplete_},
            {"replayed for a key", replayed_},
            {"replayed after a timeout", replayed_late_},
            {"sent again", resent},
            {"executed again (idempotent)", idempotent},
            {"executed again (route permits)", permitted},
            {"executed once (must not repeat)", guarded}};
}

}  // namespace outrider::sim_proxy
