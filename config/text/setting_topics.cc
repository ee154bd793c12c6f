#include "config/text/setting_topics.h"

#include <utility>

#include "base/bytes.h"
#include "config/text/suggest.h"

namespace outrider::config {
namespace {

bool is_for_table(const Topic& topic, std::string_view table) {
    for (std::string_view rest = topic.tables; !rest.empty();) {
        if (take_until(rest, ' ') == table) return true;
    }
    return false;
}

// Returns the best topic that has a word for which `matches` is true, or null. A topic that is specific to
// `table` beats a general one. Otherwise, the longer word wins.
template <typename Matches>
const Topic* best_topic(std::string_view table, Matches matches) {
    const Topic* best = nullptr;
    std::pair<bool, std::size_t> best_rank;
    for (const Topic& topic : all_topics()) {
        const bool is_particular = is_for_table(topic, table);
        if (!is_particular && !topic.tables.empty()) continue;
        for (std::string_view rest = topic.words; !rest.empty();) {
            const std::string_view word = take_until(rest, ' ');
            const std::pair rank(is_particular, word.size());
            if (rank <= best_rank || !matches(word)) continue;
            best = &topic;
            best_rank = rank;
        }
    }
    return best;
}

// Returns whether the example of `topic` is written in `table`.
bool has_example_in(const Topic& topic, std::string_view table) {
    const std::string name(table);
    return topic.header == "[" + name + "]" || topic.header == "[" + name + ".NAME]" ||
           topic.header.find("[[" + name + "]]") != std::string_view::npos;
}

}  // namespace

const Topic* topic_named(std::string_view table, std::string_view name) {
    return best_topic(table, [&](std::string_view word) { return same_words(name, word); });
}

const Topic* topic_within(std::string_view table, std::string_view name) {
    return best_topic(table, [&](std::string_view word) { return has_words(name, word); });
}

std::string advice_of(const Topic& topic) {
    std::string advice(topic.purpose);
    if (topic.example.empty()) return advice;
    return advice.append(", write ").append(topic.example).append(" in ").append(topic.header);
}

std::string_view example_of(std::string_view table, std::string_view key) {
    const std::string start = std::string(key) + " = ";
    for (const Topic& topic : all_topics()) {
        if (topic.example.starts_with(start) && has_example_in(topic, table)) return topic.example;
    }
    return {};
}

std::string table_name(std::string_view path) {
    if (path.empty()) return "top";
    for (const std::string_view named : {"store", "leadership"}) {
        if (path.substr(0, path.find_first_of(".[")) == named) return std::string(named);
    }
    std::string name;
    while (!path.empty()) {
        name += take_until(path, '[');
        take_until(path, ']');
    }
    return name;
}

}  // namespace outrider::config
