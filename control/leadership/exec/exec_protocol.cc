#include "control/leadership/exec/exec_protocol.h"

#include <algorithm>
#include <limits>

#include <fmt/format.h>
#include <nlohmann/json.hpp>

namespace outrider::leadership {

namespace {

// Reads the members of one JSON object. A member that is missing or out of bounds makes the object invalid.
class JsonMembers {
  public:
    explicit JsonMembers(std::string_view text) {
        if (text.size() <= kExecMessageBytesMax) object_ = nlohmann::json::parse(text, nullptr, false);
    }

    std::uint64_t number(const char* name, std::uint64_t max) {
        const auto value = get<nlohmann::json::number_unsigned_t>(name, Type::number_unsigned);
        if (value > max) valid_ = false;
        return std::min(value, max);
    }
    Duration duration(const char* name) {
        return std::chrono::milliseconds(
            number(name, static_cast<std::uint64_t>(millis_of(kExecDurationMax))));
    }
    bool flag(const char* name) { return get<bool>(name, Type::boolean); }
    std::string text(const char* name) { return get<std::string>(name, Type::string); }
    bool has(const char* name) const { return object_.contains(name); }
    bool valid() const { return valid_; }

  private:
    using Type = nlohmann::json::value_t;

    template <typename T>
    T get(const char* name, Type type) {
        const auto member = object_.find(name);
        if (member != object_.end() && member->type() == type) return member->template get<T>();
        valid_ = false;
        return {};
    }

    nlohmann::json object_;
    bool valid_ = true;
};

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
    JsonMembers members(json);
    const WrapperReport report{
        .wrapper = members.number("wrapper", std::numeric_limits<std::uint64_t>::max()),
        .token = members.number("token", kTokenMax),
        .running = members.flag("running"),
        .leaving = members.flag("leaving"),
        .start_timeout = members.duration("start_timeout_ms"),
        .stop_timeout = members.duration("stop_timeout_ms"),
        .ready = members.has("ready") ? std::optional(members.flag("ready")) : std::nullopt};
    if (!members.valid() || report.wrapper == 0) return std::nullopt;
    return report;
}

std::optional<WrapperOrder> decode_order(std::string_view json) {
    JsonMembers members(json);
    const std::string action = members.text("action");
    const bool runs = action == "run";
    const WrapperOrder order{.action = runs ? WrapperOrder::Action::kRun : WrapperOrder::Action::kStop,
                             .token = members.number("token", kTokenMax),
                             .lease_left = members.duration("lease_left_ms")};
    if (!members.valid() || (runs ? order.token == 0 : action != "stop")) return std::nullopt;
    return order;
}

}  // namespace outrider::leadership
