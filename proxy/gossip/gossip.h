// Connects the sidecar to gossip (docs/service-discovery.md). swim::Swim makes the protocol's decisions,
// and this class carries them out over a mesh::Port.
//
// It passes the members to Discovery as endpoints. It passes shared health results, and the endpoints that
// operators have marked as avoided, to HealthChecker. For rollouts, it lets members fetch the text of a
// config version from each other.
//
// Runs on the main thread. Close discovery and the health checker before destroying this object, and run one
// more loop iteration afterwards.
#pragma once

#include <functional>
#include <map>
#include <optional>
#include <set>
#include <string>

#include "base/callback_scope.h"
#include "base/metrics/metrics.h"
#include "control/mesh/port.h"
#include "control/swim/swim.h"
#include "proxy/discovery/discovery.h"

namespace outrider::proxy {

// The inherited timer is the protocol's tick, which also polls the hooks.
class Gossip final : private Timer {
  public:
    // Holds the configuration text of a version, or nullopt if that text is not available.
    using Text = std::optional<std::string>;

    struct Hooks {
        // Returns the "ip:port" at which callers reach this sidecar.
        std::function<std::string()> endpoint;

        // Returns whether callers should send requests to this sidecar.
        std::function<bool()> ready;

        // Looks up a text that another member has requested.
        std::function<Text(const std::string& sha256)> text_of;

        // Receives a version that another member offers.
        std::function<void(const swim::Effects::Offer&)> on_offer;
    };

    // `settings` must have [gossip]. No hook is called before the loop runs.
    Gossip(uv::Loop& loop, const config::Settings& settings, Discovery& discovery, HealthChecker& health,
           Hooks hooks);

    // Tells the other members that this one leaves.
    ~Gossip() override;

    // Opens the UDP and TCP port, and begins to join. It fails if the port cannot be opened. Call it before
    // all other functions, and before Discovery::configure().
    Result<void> open();

    // Applies a reload of gossip.keys.
    void set_keys(const std::vector<std::string>& keys);

    // Polls the hooks in this loop iteration. They are also polled five times a second.
    void refresh() { loop_.schedule(*this, Duration(0)); }

    // Makes all members avoid the endpoint ("ip:port") for `avoid_for`; nullopt allows the endpoint again.
    // Returns false if the table of marks is full.
    bool mark(const std::string& endpoint, std::optional<Duration> avoid_for);

    // Requests a text from random members of this sidecar's service. Calls `done` once, within about a
    // second, and perhaps before this function returns. The caller must verify the text's SHA-256.
    void fetch_text(const std::string& sha256, std::function<void(Text)> done);

    // Requests the text of a config version from the member at the gossip address `address`. `done` gets
    // nullopt if no response comes within two seconds, and an empty string if the member does not have the
    // text.
    void fetch_text_from(const std::string& address, const std::string& sha256,
                         const std::function<void(Text)>& done);

    // Sets the version that this member reports to its service; see swim::Swim::announce().
    void announce(swim::VersionStatus status, bool spreads) { swim_->announce(std::move(status), spreads); }

    const swim::Swim& core() const { return *swim_; }

    // Returns true while gossip.join may lead to other members, and none has ever responded.
    bool isolated() const;

    // Returns the live members, and for each other address the member that left or died last. The pointers
    // are valid only until the next event.
    std::vector<const swim::Member*> members() const;

    // Adds the gossip metrics to a scrape.
    void collect(Samples& samples) const;

  private:
    void on_timeout(Instant now) override;
    // Looks up the seeds, which are the addresses in gossip.join.
    void resolve_seeds();
    // Replaces the addresses of the element of gossip.join with the index `entry`.
    void set_seeds(std::size_t entry, const std::vector<std::string>& ips);
    void on_packet(const uv::SocketAddress& from, const mesh::Envelopes::Packet& packet);
    std::string handle_request(std::string_view request);
    void merge_state(std::string_view bytes);
    std::string own_version() const;
    void take_version(std::string_view bytes);
    void fetch_text_until(Instant until, const std::string& sha256, std::function<void(Text)> done);
    // Carries out the protocol's pending effects, such as datagrams to send.
    void carry_out();
    void send(const swim::Effects::Datagram& datagram);
    void probe(const swim::Effects::Probe& probe);
    void on_note(const swim::Effects::Note& note);
    void note_endpoint(const swim::Member& member);
    void publish();
    // Implements HealthChecker::Sharing::subject.
    std::uint64_t subject(const std::string& check, const EndpointAddress& endpoint) const;

    uv::Loop& loop_;
    const config::NodeSettings node_;
    const config::GossipSettings settings_;
    Discovery& discovery_;
    HealthChecker& health_;
    const Hooks hooks_;
    mesh::Port port_;
    uv::Resolver resolver_;
    Random random_;
    std::optional<swim::Swim> swim_;  // empty before open()
    CallbackScope retries_;

    std::vector<std::vector<std::string>> seeds_;  // for each entry of `join`
    std::set<std::size_t> unresolved_;             // entries without a DNS result
    std::size_t resolving_ = 0;
    Instant resolve_at_{};

    // While this deadline is set, the member is still joining, and gives Discovery no endpoints.
    std::optional<Instant> joining_until_;

    std::set<std::string> wanted_;  // services that clusters name

    // Holds the services whose members have changed. Each service lists candidates for removal, as unready
    // endpoints. publish() makes such an endpoint ready again if a ready member of the service has that
    // address.
    std::map<std::string, Instances> changed_;

    std::vector<std::string> avoided_;
    std::map<std::string, Instant> warned_;  // the last minute's warnings
    bool logged_udp_blocked_ = false;
    std::uint64_t texts_given_ = 0;
};

// Returns "alive", "dead" or "left".
const char* name_of(swim::State state);

}  // namespace outrider::proxy
