// Parses the --exactly-once option of `run` and `inject`, and the equivalent annotation. The option turns
// paths into exactly-once routes; it is unrelated to a leader's fencing token.
//
// On an exactly-once route, a handler that does not call outrider.mark() can be executed twice. A path is
// therefore never treated as a prefix, because that would also include the handlers below it.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "base/result.h"

namespace outrider::config {

// Says which paths get on_unknown = "exactly-once". With `all`, `paths` is empty.
struct ExactlyOnceOption {
    bool all = false;
    std::vector<std::string> paths{};  // as in match.path

    bool any() const { return all || !paths.empty(); }
    bool operator==(const ExactlyOnceOption&) const = default;
};

inline constexpr const char* kExactlyOnceAllWarning =
    "--exactly-once true applies to every POST and PATCH: a login form without an idempotency key gets 400, "
    "and a handler without outrider.mark() can be executed twice. List only the paths whose handlers call "
    "outrider.mark()";

// Accepts any number of paths, or "true" or "false" alone. An empty word is an error.
Result<ExactlyOnceOption> parse_exactly_once_option(const std::vector<std::string>& words);

// Returns a [[route]] for each path, for the listener `inbound`, the cluster `app` and the store `keys`.
// Each route also gets `more_lines`, and its idempotency table gets `key_settings`, such as `ttl = "7d"`.
std::string exactly_once_routes(const ExactlyOnceOption& exactly_once, std::string_view more_lines,
                                const std::vector<std::string>& key_settings = {});

}  // namespace outrider::config
