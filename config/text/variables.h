// Keeps the values of environment variables out of messages, because a value may be a secret.
//
// Every diagnostic about a sidecar's config file, and every message that a sidecar reports to the control
// plane, passes through this class. Code that builds a message can therefore safely quote any value from the
// file.
#pragma once

#include <cstdint>
#include <map>
#include <set>
#include <string>
#include <string_view>

#include "config/text/document.h"
#include "config/text/environment.h"

namespace outrider::config {

// Empties `document` and reports an error if its variables would add more than 16 MiB to it. Each use of a
// variable counts as 64 bytes more than its value. Call this before any string is expanded.
void limit_substitutions(Value& document, const EnvLookup& env, Diagnostics& diagnostics);

class Variables {
  public:
    Variables() = default;

    // Records the variables that the strings of `document` use, with their values in `env`. The object keeps
    // no reference to either argument.
    Variables(const Value& document, const EnvLookup& env);

    // Returns `text` with ${NAME} in place of each recorded value. A value is found in any letter case, and
    // also if "..." truncates it. A value of up to three bytes is replaced only between quotes. Variables
    // that only [node] uses are not concealed, because the registry publishes that table. Neither is a
    // cluster's IP address and port, without which an alert about that endpoint is useless.
    std::string conceal(std::string_view text) const;

    // Conceals the values in the diagnostic's reason. If the diagnostic points at a string with a variable,
    // the reason may also quote a part of the value, or a derived form. In that case the string is quoted as
    // the file writes it, and other quotations become '...'.
    void conceal(Diagnostic& diagnostic) const;

  private:
    // One string of the file, before and after its variables are replaced.
    struct Expanded {
        std::string written;
        std::string text;
    };

    // Says which strings of a table are no secrets.
    enum class Published : std::uint8_t { kNothing, kAddresses, kAll };

    // Records the variables in `value` and its descendants.
    void record(const Value& value, const EnvLookup& env, Published published);

    std::map<std::string, std::string> values_;  // by name

    // Names the variables that the file joins to other letters or digits, as in "v${NAME}".
    std::set<std::string> used_inside_words_;

    // Holds each string that uses a variable, by its position in the file.
    std::map<Position, Expanded> strings_;
};

}  // namespace outrider::config
