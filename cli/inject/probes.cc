#include "cli/inject/probes.h"

#include <algorithm>

#include "base/contains.h"
#include "cli/inject/ports.h"
#include "config/text/syntax.h"

namespace outrider::cli {

ProbeSpec read_probe(const Json& probe) {
    // The highest values that a health check accepts.
    constexpr std::int64_t kSecondsMax = 3600;
    constexpr std::int64_t kThresholdMax = 100;

    // For Kubernetes, 0 means the default.
    const auto value = [](const Json& given, std::int64_t preset, std::int64_t bound) {
        return static_cast<std::uint32_t>(number_of(given) == 0 ? preset : std::min(number_of(given), bound));
    };

    ProbeSpec check;
    std::ranges::transform(items_of(at(probe, "exec", "command")), std::back_inserter(check.command),
                           text_of<Json>);
    check.delay = std::chrono::seconds(number_of(at(probe, "initialDelaySeconds")));
    check.port = value(at(network_action(probe), "port"), /*preset=*/0, UINT16_MAX);
    check.timeout = std::chrono::seconds(value(at(probe, "timeoutSeconds"), /*preset=*/1, kSecondsMax));
    check.interval = std::max<Duration>(
        std::chrono::seconds(value(at(probe, "periodSeconds"), /*preset=*/10, kSecondsMax)), check.timeout);
    check.unhealthy_after = value(at(probe, "failureThreshold"), /*preset=*/3, kThresholdMax);
    check.healthy_after = value(at(probe, "successThreshold"), /*preset=*/1, kThresholdMax);
    check.service = text_of(at(probe, "grpc", "service"));

    const Json& get = at(probe, "httpGet");
    if (!get.is_object()) {
        check.kind = at(probe, "grpc").is_object() ? config::HealthKind::kGrpc : config::HealthKind::kTcp;
        return check;
    }
    const std::string path = text_of(at(get, "path"));
    check.path = path.starts_with('/') ? path : "/" + path;
    check.expect_status = {"2xx", "3xx"};

    std::map<std::string, std::string> fields;
    for (const Json& header : items_of(at(get, "httpHeaders"))) {
        std::string name = text_of(at(header, "name"));
        std::ranges::transform(name, name.begin(), [](unsigned char c) { return std::tolower(c); });
        if (name != "host" && config::is_framing_field(name)) continue;
        std::string& text = name == "host" ? check.host : fields[name];
        text += (text.empty() ? "" : ", ") + text_of(at(header, "value"));
    }
    check.headers.assign(fields.begin(), fields.end());
    return check;
}

Result<ProbeSpecs> parse_probes(const std::string& json) {
    const Json probes = Json::parse(json, nullptr, /*allow_exceptions=*/false);
    if (!probes.is_object()) return Error{"the value is not a JSON object"};
    ProbeSpecs out;
    for (const auto& [key, probe] : probes.items()) {
        if (!contains(kProbeKeys, key)) return Error{key + " is not a container probe"};
        const ProbeSpec spec = read_probe(probe);
        out[key] = spec;

        const std::string host = text_of(at(network_action(probe), "host"));
        const bool local = spec.port != 0 && (host.empty() || config::is_loopback(host));
        if (spec.command.empty() && (!local || at(probe, "httpGet", "scheme") == "HTTPS"))
            return Error{"cannot run the " + key + "; use a command, or a numeric local port without TLS"};
    }
    return out;
}

}  // namespace outrider::cli
