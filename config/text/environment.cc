#include "config/text/environment.h"

#include <algorithm>

#include "base/bytes.h"
#include "config/text/diagnostics.h"

namespace outrider::config {
namespace {

constexpr std::size_t kValueMax = 64 * 1024;
constexpr std::size_t kExpandedMax = 1024 * 1024;  // repeated long variables add up
constexpr std::size_t kExpansionErrorsMax = 100;   // of one string

bool is_variable_name(std::string_view name) {
    const auto letter = [](char c) { return c == '_' || ascii_letter(c); };
    return !name.empty() && letter(name.front()) &&
           std::all_of(name.begin(), name.end(), [&](char c) { return letter(c) || ascii_digit(c); });
}

// Appends the value of one variable to `out`, or an error. `inside` is the text between the braces.
void expand_one(std::string_view inside, const EnvLookup& env, Expansion& out) {
    const std::size_t separator = inside.find(":-");
    const std::string name(inside.substr(0, separator));
    const bool is_file = name.starts_with(kFilePrefix) && name.size() > kFilePrefix.size();
    if (is_file && inside.find("${") != std::string_view::npos) {
        out.errors.emplace_back("the path in ${file:PATH} cannot contain a variable; write the whole path");
        return;
    }
    if (!is_file && !is_variable_name(name)) {
        out.errors.push_back(in_quotes("${" + std::string(inside) + "}") +
                             " is not the name of an environment variable (write ${NAME} or "
                             "${NAME:-default}; $${ for a literal ${)");
        return;
    }

    const std::optional<std::string> value = env ? env(name) : std::nullopt;
    if (separator != std::string_view::npos && (!value || value->empty())) {
        out.text += inside.substr(separator + 2);
    } else if (!value && is_file) {
        out.errors.push_back(variable_label(name) +
                             " is missing, is not a regular file, or is not readable by this user");
    } else if (!value) {
        out.errors.push_back(variable_label(name) + " is not set (${" + name +
                             ":-default} would give a default)");
    } else if (value->size() > kValueMax) {
        out.errors.push_back(variable_label(name) + " is longer than 64 KiB");
    } else if (!is_utf8(*value) || value->find('\0') != std::string::npos) {
        out.errors.push_back(variable_label(name) + " is not UTF-8 text");
    } else {
        out.text += *value;
    }
}

}  // namespace

Expansion expand_environment(std::string_view text, const EnvLookup& env) {
    Expansion out;
    while (!text.empty()) {
        if (text.starts_with("$${")) {
            out.text += "${";
            text.remove_prefix(3);
        } else if (text.starts_with("${")) {
            const std::size_t end = text.find('}');
            if (end == std::string_view::npos) {
                out.errors.push_back(in_quotes(text) + " has no closing } ($${ writes a literal ${)");
                return out;
            }
            expand_one(text.substr(2, end - 2), env, out);
            text.remove_prefix(end + 1);
            if (out.errors.size() > kExpansionErrorsMax) out.errors.pop_back();
            if (out.text.size() > kExpandedMax) {
                out.errors.emplace_back("is longer than 1 MiB after substitution");
                return out;
            }
        } else {
            const std::string_view plain = text.substr(0, text.find('$', 1));
            out.text += plain;
            text.remove_prefix(plain.size());
        }
    }
    return out;
}

bool refers_to_file(std::string_view text) {
    bool found = false;
    expand_environment(text, [&](const std::string& name) {
        found = found || name.starts_with(kFilePrefix);
        return std::nullopt;
    });
    return found;
}

std::string variable_label(std::string_view name) {
    if (name.starts_with(kFilePrefix)) return "file " + printable(name.substr(kFilePrefix.size()));
    return "environment variable " + printable(name);
}

std::string_view missing_braces_hint(std::string_view text) {
    for (std::size_t at = 0; at + 1 < text.size(); ++at) {
        const bool starts_word = at == 0 || text[at - 1] == ':' || text[at - 1] == '/' || text[at - 1] == '@';
        if (starts_word && text[at] == '$' && text[at + 1] >= 'A' && text[at + 1] <= 'Z')
            return "; to use an environment variable, write ${NAME} instead of $NAME";
    }
    return "";
}

std::string escape_environment(std::string_view text) {
    std::string out;
    out.reserve(text.size());
    for (std::size_t i = 0; i < text.size(); ++i) {
        if (text.substr(i, 2) == "${") out += '$';
        out += text[i];
    }
    return out;
}

bool is_utf8(std::string_view text) {
    while (!text.empty()) {
        const std::size_t size = utf8_sequence(text);
        if (size == 0) return false;
        text.remove_prefix(size);
    }
    return true;
}

}  // namespace outrider::config
