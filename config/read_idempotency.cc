// [route.idempotency]
#include <algorithm>
#include <string>

#include "base/bytes.h"
#include "base/grpc_code_names.h"
#include "base/units.h"
#include "config/diagnostics.h"
#include "config/sections.h"
#include "config/syntax.h"

namespace outrider::config {
namespace {

constexpr Duration kWindowMin = 1s;
constexpr Duration kWindowMax = 30 * 24h;
constexpr Duration kWaitMin = 1ms;
constexpr Duration kWaitMax = 5min;
constexpr Bytes kBodyMax{16 * 1024 * 1024};
constexpr std::size_t kMethodsMax = 64;
constexpr std::size_t kNotExecutedMax = 256;
constexpr std::string_view kWithRetryAfter = "+retry-after";
constexpr std::size_t kPolicyUrlMax = 2048;

Result<std::string> parse_key_header(std::string_view text) {
    Result<std::string> name = parse_header_name(text);
    if (!name) return name;
    if (is_framing_field(text) || iequals(text, "host")) {
        return Error{*name + " cannot carry a key: HTTP uses this field itself"};
    }
    return name;
}

Result<std::string> parse_keyed_method(std::string_view text) {
    if (text == "*") return Error{"'*' is not a method; list those that take keys (POST, PATCH, ...)"};
    return parse_method(text);
}

// It is sent to clients, in a field and in JSON.
Result<std::string> parse_policy_url(std::string_view text) {
    if (text.empty()) return std::string();  // the default
    const std::string_view rest = text.substr(std::min(text.find("://") + 3, text.size()));
    const bool visible = std::all_of(text.begin(), text.end(), [](char c) {
        return c > ' ' && c < 0x7f && std::string_view("\"<>\\^`{|}").find(c) == std::string_view::npos;
    });
    if (!(text.starts_with("https://") || text.starts_with("http://")) || rest.empty() || !visible ||
        text.size() > kPolicyUrlMax) {
        return Error{in_quotes(text) + " is not a URL (\"https://api.example/idempotency\")"};
    }
    return std::string(text);
}

// RFC 9110 section 9.2.1.
bool is_safe_method(std::string_view method) {
    return method == "GET" || method == "HEAD" || method == "OPTIONS" || method == "TRACE";
}

void read_methods(TableReader& table, std::vector<std::string>& out) {
    std::vector<std::string> methods;
    if (!table.list("methods", methods, parse_keyed_method, {1, kMethodsMax})) return;
    out = std::move(methods);
    for (std::size_t i = 0; i < out.size(); ++i) {
        const auto before = out.begin() + static_cast<std::ptrdiff_t>(i);
        if (std::find(out.begin(), before, out[i]) != before) {
            table.warning("methods", in_quotes(out[i]) + " is listed twice");
        } else if (is_safe_method(out[i])) {
            table.warning(
                "methods",
                out[i] + " is safe to retry without a key; storing its responses only fills the store");
        }
    }
}

void read_scope(TableReader& table, std::vector<Selector>& out) {
    out = {{Selector::Kind::kCredentials}};
    std::vector<Selector> scope;
    if (!table.list("scope", scope, parse_scope_entry, {0, kScopeMax})) return;
    out = std::move(scope);
    if (out.empty()) {
        table.warning("scope",
                      "is empty: all callers share their keys, so a caller that sends another caller's key "
                      "and request gets that caller's response");
    }
    for (std::size_t i = 0; i < out.size(); ++i) {
        const auto same = [&](const Selector& other) {
            return other.kind == out[i].kind &&
                   (other.kind == Selector::Kind::kHeader ? iequals(other.name, out[i].name)
                                                          : other.name == out[i].name);
        };
        const auto before = out.begin() + static_cast<std::ptrdiff_t>(i);
        if (std::find_if(out.begin(), before, same) != before) {
            table.warning("scope", in_quotes(to_string(out[i])) + " is listed twice");
        }
    }
}

Result<std::string> parse_not_executed(std::string_view text) {
    std::vector<std::string> words{"4xx", "5xx"};
    words.insert(words.end(), grpc::kCodeNames.begin() + 1, grpc::kCodeNames.end());  // all but OK
    if (std::find(words.begin(), words.end(), text) != words.end()) return std::string(text);
    std::string_view number = text;
    if (number.ends_with(kWithRetryAfter)) number.remove_suffix(kWithRetryAfter.size());
    const std::uint64_t status = parse_decimal(number).value_or(0);
    if (number.size() == 3 && status >= 300 && status <= 599) return std::string(text);
    return Error{in_quotes(text) +
                 " is none of: a status from 300 to 599, such a status with +retry-after, 4xx, 5xx, the name "
                 "of a gRPC error code" +
                 did_you_mean(text, words)};
}

void read_not_executed(TableReader& table, std::vector<std::string>& out) {
    std::vector<std::string> listed;
    if (table.list("not_executed", listed, parse_not_executed, {0, kNotExecutedMax},
                   TableReader::Integers::kAsText))
        out = std::move(listed);
    table.removed(
        "record",
        "was replaced by not_executed; remove it. The default of not_executed suits most APIs, and a "
        "list in the file replaces that default");
}

// Servers and their libraries send these statuses while a handler is at work, or after it has failed.
bool may_follow_an_effect(const std::string& status) {
    constexpr std::string_view kRisky[] = {"4xx",
                                           "408",
                                           "409",
                                           "5xx",
                                           "500",
                                           "502",
                                           "503",
                                           "504",
                                           "CANCELLED",
                                           "UNKNOWN",
                                           "DEADLINE_EXCEEDED",
                                           "ALREADY_EXISTS",
                                           "INTERNAL",
                                           "UNAVAILABLE",
                                           "DATA_LOSS"};
    return std::find(std::begin(kRisky), std::end(kRisky), status) != std::end(kRisky);
}

// Warns when a setting weakens the promise of at most one execution for each key.
void warn_about_guarantees(TableReader& table, const IdempotencySettings& s) {
    if (s.on_store_error == OnStoreError::kForward) {
        table.warning(
            "on_store_error",
            "with \"forward\" keys do not protect while the store fails: a retry may then be executed again");
    }
    if (s.on_unknown == OnUnknown::kReexecute) {
        table.warning("on_unknown",
                      "with \"reexecute\" a request may be executed twice: if the first outcome is lost, the "
                      "next retry is executed again");
    }
    const auto risky = std::find_if(s.not_executed.begin(), s.not_executed.end(), may_follow_an_effect);
    if (risky != s.not_executed.end()) {
        table.warning("not_executed",
                      "with " + in_quotes(*risky) +
                          " a request may be executed twice: such a response can come after the request took "
                          "effect, and the next retry is executed again");
    }
}

}  // namespace

void read_idempotency(TableReader& route, std::optional<IdempotencySettings>& out) {
    auto table = route.table("idempotency");
    if (!table) return;
    IdempotencySettings s;
    table->parsed("header", s.header, parse_key_header);
    table->choice<KeySyntax>("syntax", kKeySyntaxes, s.syntax);
    table->boolean("require", s.require);
    read_methods(*table, s.methods);
    read_scope(*table, s.scope);
    table->duration("window", s.window, {kWindowMin, kWindowMax});
    if (table->require_key("store", "store = \"local\", a [store.local]")) {
        table->parsed("store", s.store, parse_name);
    }
    const bool in_flight = table->choice<InFlight>("in_flight", kInFlights, s.in_flight);
    table->duration("wait_timeout", s.wait_timeout, {kWaitMin, kWaitMax});
    if (in_flight && s.in_flight == InFlight::kConflict && table->has("wait_timeout")) {
        table->warning("wait_timeout", "has no effect: with in_flight = \"conflict\" no request waits");
    }
    table->size("max_request", s.max_request, {Bytes{0}, kBodyMax});
    table->size("max_response", s.max_response, {Bytes{0}, kBodyMax});
    table->choice<OnStoreError>("on_store_error", kOnStoreErrors, s.on_store_error);
    table->choice<OnUnknown>("on_unknown", kOnUnknowns, s.on_unknown);
    read_not_executed(*table, s.not_executed);
    table->parsed("policy_url", s.policy_url, parse_policy_url);
    table->finish();
    warn_about_guarantees(*table, s);
    require_cluster(route, *table, "stores the responses of a cluster");
    out = std::move(s);
}

}  // namespace outrider::config
