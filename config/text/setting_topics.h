// Maps the words that users guess to the settings that they are looking for.
//
// A spelling suggestion cannot help someone who writes `circuit_breaker` or `proxy_pass`. The table in
// setting_topics_table.cc therefore lists, for each task, the words of our own docs and of other proxies, and
// an example that does the task. A topic only ever adds a hint to an error. It never changes how a file is
// read.
//
// A hint must not remove a protection silently: a topic that weakens one says so in its `purpose`.
#pragma once

#include <span>
#include <string>
#include <string_view>

namespace outrider::config {

struct Topic {
    // Lists the tables in which the words have this meaning, such as "listener route.retry". The root table
    // is "top". An empty list means every table.
    std::string_view tables;

    // Lists the words, separated by spaces.
    std::string_view words;

    // Says what the example does: "to limit the request rate". Without an example, this is the whole advice.
    std::string_view purpose;

    // The example is one line of TOML, and belongs under `header`.
    std::string_view example{};
    std::string_view header{};
};

std::span<const Topic> all_topics();

// Returns the topic that has `name` as one of its words, or null. Names are compared as by same_words()
// (suggest.h). A topic of this particular table is preferred to a general one.
const Topic* topic_named(std::string_view table, std::string_view name);

// Returns the topic with the longest word that is a part of `name`, such as "redis" in "redis_host", or null.
const Topic* topic_within(std::string_view table, std::string_view name);

// Returns the topic's advice: "to limit the request rate, write rate_limit = { rate = 100 } in [[route]]".
std::string advice_of(const Topic& topic);

// Returns an example of a setting, such as `retry = { attempts = 3 }`, or "" if no topic has one.
std::string_view example_of(std::string_view table, std::string_view key);

// Returns the name by which topics refer to the table at `path`: "route.retry" for "route[2].retry", "store"
// for "store.keys", and "top" for "".
std::string table_name(std::string_view path);

}  // namespace outrider::config
