#include "config/text/variables.h"

#include <algorithm>

#include "base/bytes.h"
#include "base/secret.h"
#include "config/text/environment.h"

namespace outrider::config {
namespace {

// A shorter value would also be found in ordinary words and numbers.
constexpr std::size_t kBareValueMin = 4;
// A longer value is no ordinary word, so it is also found inside one. So is a value that the file puts there.
constexpr std::size_t kWordBytesMax = 11;

bool is_word_byte(std::string_view text, std::size_t at) {
    return at < text.size() && (ascii_digit(text[at]) || ascii_letter(text[at]));
}

// Returns how many bytes of `value` stand at text[at], or 0.
std::size_t length_at(std::string_view text, std::size_t at, std::string_view value, bool in_word) {
    std::size_t length = 0;
    while (length < value.size() && at + length < text.size() &&
           ascii_lower(text[at + length]) == ascii_lower(value[length]))
        ++length;
    const std::string_view rest = text.substr(at + length);
    if (length < value.size()) return length >= kBareValueMin && rest.starts_with("...") ? length : 0;
    if (length < kBareValueMin) return at > 0 && text[at - 1] == '\'' && rest.starts_with('\'') ? length : 0;
    const auto splits_word = [&](std::size_t cut) {
        return cut > 0 && is_word_byte(text, cut - 1) && is_word_byte(text, cut);
    };
    const bool whole_word = !splits_word(at) && !splits_word(at + length);
    return in_word || length > kWordBytesMax || whole_word ? length : 0;
}

// Empties each quotation of more than one byte. `text` may have apostrophes, but its quotations have none.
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

}  // namespace

Variables::Variables(const Value& document, const EnvLookup& env) {
    for (const Member& section : document.members)
        note(section.value, env, section.key == "node");
}

void Variables::note(const Value& value, const EnvLookup& env, bool published) {
    std::vector<std::string> names;
    Expansion expansion = expand_environment(value.string, [&](const std::string& name) {
        std::optional<std::string> found = env ? env(name) : std::nullopt;
        if (!found || bare_secret(*found).empty()) return found;
        names.push_back(name);
        if (!published) values_[name] = bare_secret(*found);
        return found;
    });
    for (const std::string& name : published ? std::vector<std::string>() : names) {
        const std::string &text = expansion.text, &found = values_[name];
        for (std::size_t at = text.find(found); at != std::string::npos;
             at = text.find(found, at + found.size())) {
            if (length_at(text, at, found, false) == 0) in_words_.insert(name);
        }
    }
    if (!names.empty()) strings_[value.at] = {value.string, std::move(expansion.text)};
    for (const Value& element : value.elements)
        note(element, env, published);
    for (const Member& member : value.members)
        note(member.value, env, published);
}

std::string Variables::conceal(std::string_view text) const {
    std::string out;
    for (std::size_t at = 0; at < text.size();) {
        std::size_t longest = 0;
        std::string_view name;
        for (const auto& [variable, value] : values_) {
            const std::size_t length = length_at(text, at, value, in_words_.contains(variable));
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
    // An apostrophe in the value would hide where a quotation ends.
    if (text.find('\'') != std::string::npos) {
        reason = written + " has a wrong value after its variables are replaced; check the environment";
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
