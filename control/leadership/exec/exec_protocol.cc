#include "control/leadership/exec/exec_protocol.h"

#include <algorithm>

#include <fmt/format.h>
#include <nlohmann/json.hpp>

#include "base/json/accessors.h"
#include "base/json/document.h"

namespace outrider::leadership {

namespace {

nlohmann::json parse_exec_message(std::string_view text) {
    if (text.size() > kExecMessageBytesMax) return nullptr;
    return json::parse_document(text);
}

std::optional<std::uint64_t> exec_token(const nlohmann::json& message) {
    const std::optional<std::uint64_t> token = json::unsigned_of(json::at(message, "token"));
    if (!token || *token > kTokenMax) return std::nullopt;
    return token;
}

std::optional<Duration> exec_duration(const nlohmann::json& message, const char* name) {
    const std::optional<std::uint64_t> millis = json::unsigned_of(json::at(message, name));
    if (!millis || *millis > static_cast<std::uint64_t>(millis_of(kExecDurationMax))) return std::nullopt;
    return std::chrono::milliseconds(*millis);
}

std::int64_t bounded_millis(Duration duration) {
    return millis_of(std::clamp(duration, Duration(0), kExecDurationMax));
}

}  // namespace

std::string encode(const WrapperReport& report) {
    return fmt::format(
        R"({{"wrapper":{},"token":{},"running":{},"leaving":{},"start_timeout_ms":{},"stop_timeout_ms":{}{}}})",
        report.wrapper, report.token, report.running, report.leaving, bounded_millis(report.start_timeout),
        bounded_millis(report.stop_timeout),
        report.ready ? fmt::format(R"(,"ready":{})", *report.ready) : "");
}

std::string encode(const WrapperOrder& order) {
    return fmt::format(R"({{"action":"{}","token":{},"lease_left_ms":{}}})",
                       order.action == WrapperOrder::Action::kRun ? "run" : "stop", order.token,
                       bounded_millis(order.lease_left));
}

std::optional<WrapperReport> decode_report(std::string_view json) {
    const nlohmann::json message = parse_exec_message(json);
    const std::uint64_t wrapper = json::unsigned_of(json::at(message, "wrapper")).value_or(0);
    const auto token = exec_token(message);
    const auto running = json::flag_of(json::at(message, "running"));
    const auto leaving = json::flag_of(json::at(message, "leaving"));
    const auto start_timeout = exec_duration(message, "start_timeout_ms");
    const auto stop_timeout = exec_duration(message, "stop_timeout_ms");
    const auto ready = json::flag_of(json::at(message, "ready"));

    if (wrapper == 0 || !token || !start_timeout || !stop_timeout) return std::nullopt;
    if (!running.has_value() || !leaving.has_value()) return std::nullopt;
    if (message.contains("ready") && !ready.has_value()) return std::nullopt;

    return WrapperReport{.wrapper = wrapper,
                         .token = *token,
                         .running = *running,
                         .leaving = *leaving,
                         .start_timeout = *start_timeout,
                         .stop_timeout = *stop_timeout,
                         .ready = ready};
}

std::optional<WrapperOrder> decode_order(std::string_view json) {
    const nlohmann::json message = parse_exec_message(json);
    const std::string action = json::text_of(json::at(message, "action"));
    const auto token = exec_token(message);
    const auto lease_left = exec_duration(message, "lease_left_ms");
    if (!token || !lease_left) return std::nullopt;

    const bool runs = action == "run" && *token != 0;
    if (!runs && action != "stop") return std::nullopt;
    return WrapperOrder{.action = runs ? WrapperOrder::Action::kRun : WrapperOrder::Action::kStop,
                        .token = *token,
                        .lease_left = *lease_left};
}

}  // namespace outrider::leadership
