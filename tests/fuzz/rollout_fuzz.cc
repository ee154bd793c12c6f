// Reads the input as the value of each of a service's control-plane keys, and as the text of a config
// version.
//
// A parsed value must survive encoding and decoding. The input must never crash the process. Only the local
// config file may read environment variables, so that a version's text cannot reveal them.
#include "base/check.h"
#include "base/ed25519.h"
#include "base/printable.h"
#include "config/overlay.h"
#include "config/version_text.h"
#include "control/page/fleet_page.h"
#include "control/page/local_client.h"
#include "control/rollout/canary_analysis.h"
#include "control/rollout/participant.h"

namespace {
using namespace outrider;

template <typename Value>
Value round_trip(std::string_view bytes) {
    Value first, second;
    rollout::decode(bytes, first);
    rollout::decode(rollout::encode(first), second);
    require(rollout::encode(first) == rollout::encode(second), "a value comes back as it was");
    return first;
}

void show_as_fleet(std::string_view bytes) {
    const std::string text(bytes);
    const std::string name = text.substr(0, 8) + "/" + text.substr(0, 16);
    rollout::TxnResult keys;
    for (const std::string& key : {"registry/" + name, "reports/" + name, "seen/" + name + "2", text,
                                   "rollouts/" + text.substr(0, 8) + "/next"})
        keys.keys.push_back({key, {1}, {1}, 1, text, {}});
    const std::string json = to_json(rollout::fleet_of("", keys));
    require(printable_text(json) == json, "the fleet is safe for a terminal");
    const page::FleetContext context{.node = text, .silent_voters = {text}, .prefix = text, .service = text};
    const std::string html = page::fleet_page(rollout::fleet_of("", keys), context, "1").html;
    require(html.find("<script") == html.rfind("<script"), "the page has only its own script");
    require(html.size() <= page::kFleetPageBytesMax, "the page is bounded");
    const page::NamedField fields[] = {{"Host", bytes}};
    require(!page::local_client_refusal("10.0.0.1", bytes, fields).empty(), "a remote client is refused");
    page::local_client_refusal("::1", bytes, fields);
}

// Passes the counts to a CanaryAnalysis as a canary's, and, with different outcomes, as another sidecar's.
void analyze_with(rollout::Counts canary) {
    rollout::Counts other = canary;
    canary.canary = true;
    other.canary = false;
    other.layout /= 2;
    for (auto& [id, tally] : other.routes)
        tally = {tally.requests, tally.redirects, tally.failures, 0};
    rollout::CanaryAnalysis analysis;
    for (int round = 0; round < 3; ++round, ++canary.millis, ++other.millis)
        analysis.evaluate({}, {{"a", canary}, {"b", other}});
    analysis.conclude();
    analysis.summary();
}

void offer(std::string_view bytes) {
    static const std::string key = ed25519::public_key_of(ed25519::new_private_key());
    rollout::Participant sidecar({{"", "ledger"}, "a", "1", "0"}, {}, {});
    sidecar.trust({key, std::string(bytes)});
    require(!sidecar.on_offer("b", bytes) && sidecar.offer().empty(), "an unsigned offer is ignored");
}

constexpr std::string_view kOwn = R"(
control.endpoints = ["q:1"]
leadership.g = { backend = "control", secret = "${SECRET}" }
listener = [{ name = "in", listen = "127.0.0.1:80" }]
route = [{ listener = "in", cluster = "app", leader_guard = "g" }]
cluster = [{ name = "app", endpoints = ["127.0.0.1:3000"], health = {} }]
)";

}  // namespace

extern "C" int LLVMFuzzerTestOneInput(const std::uint8_t* data, std::size_t size) {
    const std::string_view bytes(reinterpret_cast<const char*>(data), size);
    round_trip<rollout::Registration>(bytes);
    round_trip<rollout::Next>(bytes);
    round_trip<rollout::Current>(bytes);
    round_trip<rollout::Record>(bytes);
    offer(bytes);
    show_as_fleet(bytes);
    analyze_with(round_trip<rollout::Report>(bytes).counts);
    if (bytes.starts_with('{')) return 0;

    int lookups = 0;
    const config::EnvLookup environment = [&](const std::string&) {
        ++lookups;
        return std::string(32, 's');
    };
    const config::Proposal proposal{bytes};
    const config::ParsedFile own = config::parse_file(kOwn, "own", environment, "host");
    config::parse_layers(own, {"version", bytes}, &proposal, environment, "host");
    require(lookups <= 4,
            "only the own file reads the environment: alone and joined, for values and messages");

    const std::string stored = config::routing_text(bytes);
    require(config::differences(bytes, stored).empty(), "the stored text has the file's routes and clusters");
    require(config::version_from("", stored, "").left_out.empty(), "the stored text has no other section");
    config::lost_safety_checks(bytes, kOwn);
    config::lost_safety_checks(kOwn, bytes);
    return 0;
}
