// Keeps the values of environment variables out of messages, because a value may be a secret. Pure.
//
// Every diagnostic of a sidecar's file, and every text of its report to the quorum, passes through this
// class. So the code that writes a message may quote what it likes.
#pragma once

#include <map>
#include <set>
#include <string>
#include <string_view>

#include "config/text/document.h"
#include "config/text/environment.h"

namespace outrider::config {

class Variables {
  public:
    Variables() = default;
    // Notes each string of `document` that gets a value from `env`.
    Variables(const Value& document, const EnvLookup& env);

    // Writes ${NAME} for each value in `text`, in any letter case, also for one that is cut off by "...". A
    // value of up to three bytes is replaced only between quotes. The values in [node] stay, since the
    // registry publishes them.
    std::string conceal(std::string_view text) const;
    // A diagnostic about a string with a variable may quote a part of the value, or a form derived from it.
    // So such a diagnostic quotes the string as it is written, and nothing else.
    void conceal(Diagnostic& diagnostic) const;

  private:
    struct Expanded {
        std::string written;
        std::string text;
    };
    void note(const Value& value, const EnvLookup& env, bool published);

    std::map<std::string, std::string> values_;  // by name
    std::set<std::string> in_words_;             // names, as in "v${NAME}"
    std::map<Position, Expanded> strings_;
};

}  // namespace outrider::config
