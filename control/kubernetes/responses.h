// Decodes the responses of the Kubernetes API server, and explains its refusals. Pure.
//
// Source: "Kubernetes API Concepts", sections "Efficient detection of changes" and "410 Gone responses".
#pragma once

#include <cstddef>
#include <optional>
#include <string>
#include <string_view>
#include <variant>

#include <nlohmann/json.hpp>

namespace outrider::kubernetes {

// The API server stores no object above 1.5 MiB. Its JSON is larger than the stored form.
inline constexpr std::size_t kObjectBytesMax = 4 << 20;
inline constexpr std::size_t kResponseBytesMax = 16 << 20;

// Describes one kind of object in one namespace, and the rule of a Role that outrider needs for it.
struct Resource {
    std::string group;   // "coordination.k8s.io"; the version is v1
    std::string plural;  // "leases"
    std::string ns;
    std::string name{};  // empty: the rule covers all
    std::string verbs;   // "get, watch, create, update"

    // Returns "/apis/GROUP/v1/namespaces/NS/PLURAL".
    std::string collection() const;
    // Returns the rule as one line of YAML.
    std::string rule() const;
};

struct Reply {
    int status = 0;         // 0: no complete response, so a write may still take effect
    nlohmann::json body{};  // with 2xx always an object, whose members may have any type
    // Empty with 2xx. Otherwise says what happened, for a log or an alert; with 403, which rule to add.
    std::string failure{};
    bool version_refused = false;  // 422 about the resourceVersion
};

// A 2xx response whose body is no object gets the status 0.
Reply decode_reply(const Resource& resource, int status, std::string_view body);

struct WatchEvent {
    std::string type;  // ADDED, MODIFIED or DELETED
    nlohmann::json object;
};
struct WatchEnd {
    std::string failure;  // empty: the version is too old
};

// Splits the body of a watch into events. Each line is one JSON object.
class WatchReader {
  public:
    explicit WatchReader(Resource resource) : resource_(std::move(resource)) {}

    // Consumes `bytes` up to the end of the next event, or all of them. Skips bookmarks. Holds at most
    // kObjectBytesMax. Do not call it after a WatchEnd.
    std::optional<std::variant<WatchEvent, WatchEnd>> next(std::string_view& bytes);

  private:
    const Resource resource_;
    std::string line_;
};

}  // namespace outrider::kubernetes
