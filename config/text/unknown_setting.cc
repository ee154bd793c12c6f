#include "config/text/unknown_setting.h"

#include "base/bytes.h"
#include "base/contains.h"
#include "config/text/setting_topics.h"
#include "config/text/suggest.h"

namespace outrider::config {
namespace {

// If more tables than this have a key, a hint that lists them all would not be useful.
constexpr std::size_t kTablesNamedMax = 3;

// Returns a hint such as "; 'retry' belongs in [[route]]", or "".
// If many tables have the key, the hint names only those in the same section as `path`, such as
// [route.match].
std::string belongs_in(std::string_view key, std::string_view path, const KeyIndex* index) {
    if (index == nullptr) return "";
    const auto found = index->find(key);
    if (found == index->end()) return "";
    const std::string section = "[" + std::string(path.substr(0, path.find_first_of("[."))) + ".";
    std::string out;
    for (const std::string& header : found->second) {
        if (found->second.size() > kTablesNamedMax && !header.starts_with(section)) continue;
        out += (out.empty() ? "; " + in_quotes(key) + " belongs in " : " or ") + header;
    }
    return out;
}

// Returns the known settings for which `selects` is true, each once.
template <typename Selects>
std::vector<std::string> settings_where(const std::vector<std::string>& known, Selects selects) {
    std::vector<std::string> out;
    for (const std::string& name : known) {
        if (selects(name) && !contains(out, name)) out.push_back(name);
    }
    return out;
}

std::string suggestion_of(const std::vector<std::string>& names) {
    return " (did you mean '" + joined(names, "' or '") + "'?)";
}

std::string settings_list(std::string_view path, const std::vector<std::string>& known) {
    const auto all = settings_where(known, [](const std::string&) { return true; });
    return (path.empty() ? "; the file can have these tables: " : "; this table can have: ") +
           joined(all, ", ");
}

// Returns a last-resort hint, or "". The caller has found no similar setting, synonym or topic
// (setting_topics.h) for `key` as a whole.
std::string guess(std::string_view path, std::string_view key, const std::vector<std::string>& known,
                  const KeyIndex* index) {
    if (std::string elsewhere = belongs_in(key, path, index); !elsewhere.empty()) return elsewhere;

    const auto shorter = settings_where(known, [&](const std::string& name) { return has_words(key, name); });
    const std::string suggestion = shorter.empty() ? "" : suggestion_of(shorter);
    const std::string table = table_name(path);
    const Topic* const topic = index == nullptr ? nullptr : topic_within(table, key);
    if (topic == nullptr) return suggestion;

    // In a nested table, a matching setting is a better hint than a general topic. For example, the unknown
    // key `check_interval` in [cluster.health] matches the setting `interval`. It also matches the topic that
    // explains how to turn on health checks, but the user has already done that.
    const bool is_nested = table.find('.') != std::string::npos;
    if (is_nested && !shorter.empty() && topic->tables.empty()) return suggestion;
    return suggestion + "; " + advice_of(*topic);
}

}  // namespace

std::string unknown_setting_hint(std::string_view path, std::string_view key,
                                 const std::vector<std::string>& known, const KeyIndex* index) {
    const auto same = settings_where(known, [&](const std::string& name) { return same_words(key, name); });
    if (!same.empty()) return suggestion_of(same);

    const Topic* const topic = index == nullptr ? nullptr : topic_named(table_name(path), key);
    if (topic != nullptr && !topic->tables.empty()) return "; " + advice_of(*topic);
    if (const std::string* const synonym = find_synonym(key, known)) return suggestion_of({*synonym});

    // Suggest the settings whose names contain the key, together with any matching topic. For example,
    // `timeout` in a cluster could mean any of the cluster's *_timeout settings, or the timeout of a route.
    const auto longer = settings_where(known, [&](const std::string& name) { return has_words(name, key); });
    if (topic != nullptr) return (longer.empty() ? "" : suggestion_of(longer)) + "; " + advice_of(*topic);
    if (!longer.empty()) return suggestion_of(longer);

    if (const std::string similar = did_you_mean(key, known); !similar.empty())
        return similar + belongs_in(key, path, index);
    return guess(path, key, known, index) + settings_list(path, known);
}

}  // namespace outrider::config
