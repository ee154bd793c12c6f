#include "config/text/variables.h"

#include <algorithm>

#include "base/bytes.h"
#include "base/secret.h"
#include "config/text/environment.h"
#include "config/text/syntax.h"

namespace outrider::config {
namespace {

// A value that is shorter than this is concealed only between quotes. Elsewhere it would also match ordinary
// words and numbers.
constexpr std::size_t kBareValueMin = 4;

// A value above this length is unlikely to match by accident, so it is concealed even in the middle of a
// word.
constexpr std::size_t kWordBytesMax = 11;

bool is_word_byte(std::string_view text, std::size_t at) {
    return at < text.size() && (ascii_digit(text[at]) || ascii_letter(text[at]));
}

// Returns how many bytes, starting at text[at], reveal `value` and must be concealed. Returns 0 if none do.
// If `in_word` is true, a match need not be a whole word.
std::size_t matched_length(std::string_view text, std::size_t at, std::string_view value, bool in_word) {
    std::size_t length = 0;
    while (length < value.size() && at + length < text.size() &&
           ascii_lower(text[at + length]) == ascii_lower(value[length]))
        ++length;
    const std::string_view rest = text.substr(at + length);

    if (length < value.size()) {
        const bool truncated = length >= kBareValueMin && rest.starts_with("...");
        return truncated ? length : 0;
    }
    if (length < kBareValueMin) {
        const bool quoted = at > 0 && text[at - 1] == '\'' && rest.starts_with('\'');
        return quoted ? length : 0;
    }

    const auto splits_word = [&](std::size_t cut) {
        return cut > 0 && is_word_byte(text, cut - 1) && is_word_byte(text, cut);
    };
    const bool whole_word = !splits_word(at) && !splits_word(at + length);
    return in_word || length > kWordBytesMax || whole_word ? length : 0;
}

// Returns whether `value` occurs in `text` at a position that matched_length() does not treat as a whole
// word.
bool occurs_inside_word(std::string_view text, std::string_view value) {
    for (std::size_t at = text.find(value); at != std::string_view::npos;
         at = text.find(value, at + value.size())) {
        if (matched_length(text, at, value, /*in_word=*/false) == 0) return true;
    }
    return false;
}

// Returns true for an IP address or localhost, with a port. Any other name may have a secret in it.
bool is_plain_address(std::string_view text) {
    const Result<HostPort> address = parse_endpoint(text);
    return address && (is_ip_literal(address->host) || address->host == "localhost");
}

// Replaces each single-quoted string of more than one byte with '...'. An apostrophe, as in "node's", is
// never taken for an opening quote. Inside a quoted string, however, it is taken for the closing quote.
std::string without_quotations(std::string_view text) {
    std::string out;
    for (std::size_t at = 0; at < text.size(); ++at) {
        const bool opens = text[at] == '\'' && (at == 0 || !is_word_byte(text, at - 1));
        const std::size_t end = opens ? text.find('\'', at + 1) : std::string_view::npos;
        if (end == std::string_view::npos) {
            out += text[at];
            continue;
        }
        out += end - at > 2 ? std::string_view("'...'") : text.substr(at, end - at + 1);
        at = end;
    }
    return out;
}

// Adds the variables of `value` and its descendants to `bytes`. Returns the string at which the sum exceeds
// the limit, or null.
const Value* excess_substitution(const Value& value, const EnvLookup& env, std::size_t& bytes) {
    constexpr std::size_t kBytesMax = std::size_t{16} << 20;
    constexpr std::size_t kUseBytes = 64;
    expand_environment(value.string, [&](const std::string& name) {
        if (bytes <= kBytesMax) bytes += kUseBytes + (env ? env(name).value_or("").size() : 0);
        return std::optional<std::string>("");
    });
    if (bytes > kBytesMax) return &value;

    for (const Value& element : value.elements) {
        if (const Value* const found = excess_substitution(element, env, bytes)) return found;
    }
    for (const Member& member : value.members) {
        if (const Value* const found = excess_substitution(member.value, env, bytes)) return found;
    }
    return nullptr;
}

}  // namespace

void limit_substitutions(Value& document, const EnvLookup& env, Diagnostics& diagnostics) {
    std::size_t bytes = 0;
    const Value* const excess = excess_substitution(document, env, bytes);
    if (excess == nullptr) return;
    diagnostics.error(excess->at, "",
                      "the variables in this file add up to more than 16 MiB; use them less often");
    document = {};
}

Variables::Variables(const Value& document, const EnvLookup& env) {
    for (const Member& section : document.members) {
        Published published = Published::kNothing;
        if (section.key == "node") published = Published::kAll;
        if (section.key == "cluster") published = Published::kAddresses;
        record(section.value, env, published);
    }
}

void Variables::record(const Value& value, const EnvLookup& env, Published published) {
    std::map<std::string, std::string> used;
    Expansion expansion = expand_environment(value.string, [&](const std::string& name) {
        std::optional<std::string> found = env ? env(name) : std::nullopt;
        if (found && !bare_secret(*found).empty()) used[name] = bare_secret(*found);
        return found;
    });

    const bool is_public = published == Published::kAll ||
                           (published == Published::kAddresses && is_plain_address(expansion.text));
    if (!is_public) {
        for (const auto& [name, text] : used) {
            values_[name] = text;
            if (occurs_inside_word(expansion.text, text)) used_inside_words_.insert(name);
        }
    }
    if (!used.empty()) strings_[value.at] = {value.string, std::move(expansion.text)};

    for (const Value& element : value.elements)
        record(element, env, published);
    for (const Member& member : value.members)
        record(member.value, env, published);
}

std::string Variables::conceal(std::string_view text) const {
    std::string out;
    for (std::size_t at = 0; at < text.size();) {
        std::size_t longest = 0;
        std::string_view name;
        for (const auto& [variable, value] : values_) {
            const std::size_t length = matched_length(text, at, value, used_inside_words_.contains(variable));
            if (length > longest) {
                longest = length;
                name = variable;
            }
        }

        if (longest == 0) {
            out.append(1, text[at]);
        } else {
            out.append("${").append(name).append("}");
        }
        at += std::max<std::size_t>(longest, 1);
    }
    return out;
}

void Variables::conceal(Diagnostic& diagnostic) const {
    std::string& reason = diagnostic.reason;
    const auto found = strings_.find({diagnostic.line, diagnostic.column});
    if (found == strings_.end()) {
        reason = conceal(reason);
        return;
    }

    const std::string written = in_quotes(found->second.written);
    const std::string& text = found->second.text;
    // If the value contains an apostrophe, the end of the quoted value cannot be found in the message.
    // Replace the whole message in that case.
    if (text.find('\'') != std::string::npos) {
        reason = written + " is invalid after its variables are expanded; check the environment";
        return;
    }

    std::string_view rest = reason;
    std::string out;
    for (const std::string& whole : {in_quotes(text), text + " "}) {
        const std::size_t at = rest.find(whole);
        // Some messages begin with the value, without quotes.
        if (at == std::string_view::npos || (at != 0 && whole.back() == ' ')) continue;
        out = conceal(without_quotations(rest.substr(0, at))) + written;
        rest.remove_prefix(at + whole.size() - (whole.back() == ' ' ? 1 : 0));
        break;
    }
    reason = out + conceal(without_quotations(rest));
}

}  // namespace outrider::config
