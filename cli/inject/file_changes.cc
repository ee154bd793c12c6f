#include "cli/inject/file_changes.h"

#include <algorithm>
#include <charconv>
#include <iterator>
#include <map>
#include <utility>
#include <vector>

#include <fmt/format.h>
#include <fmt/ranges.h>

#include "cli/inject/route_inheritance.h"
#include "config/text/document.h"
#include "config/text/field_printer.h"

namespace outrider::cli {
namespace {
namespace file_changes {

using config::Member;
using config::Position;
using config::Value;

bool is_table(const Value& value) {
    return value.kind == Value::Kind::kTable;
}

bool is_array_of_tables(const Value& value) {
    return !value.elements.empty() && std::ranges::all_of(value.elements, is_table);
}

// ---- Merging ----

void merge(Value& table, const Value& changes);

std::string table_name(const Value& table) {
    const Value* const name = config::member_named(table, "name");
    return name != nullptr ? name->string : "";
}

void merge_by_name(std::vector<Value>& tables, const std::vector<Value>& changes) {
    std::vector<Value> added;
    for (const Value& change : changes) {
        const auto same = std::ranges::find(tables, table_name(change), table_name);
        if (same == tables.end()) {
            added.push_back(change);
        } else {
            merge(*same, change);
        }
    }
    tables.insert(tables.end(), added.begin(), added.end());
}

bool forwards(const Value& route) {
    return config::member_named(route, "respond") == nullptr &&
           config::member_named(route, "redirect") == nullptr;
}

// The user's routes keep their order.
void merge_routes(std::vector<Value>& routes, const std::vector<Value>& changes) {
    std::vector<Value> unchanged = std::exchange(routes, changes);
    for (Value& route : routes) {
        const auto own = std::ranges::find(unchanged, table_name(route), table_name);
        if (own == unchanged.end()) continue;
        merge(*own, route);
        route = std::move(*own);
        unchanged.erase(own);
    }

    // Move the route `app` to the end if it has no `match`, because it would shadow every route after it.
    std::stable_partition(routes.begin(), routes.end(), [](const Value& route) {
        return table_name(route) != "app" || config::member_named(route, "match") != nullptr;
    });

    // Insert the generated routes that the user did not change. The route `app` goes last. Every other
    // generated route serves metrics scrapes. Such a route must come before any more general route, because
    // the general route would send the scrapes to the leader.
    for (Value& own : unchanged) {
        const auto is_more_general = [&own](const Value& route) {
            return forwards(route) && covers_paths(route, own) && !covers_paths(own, route);
        };
        const auto place =
            table_name(own) == "app" ? routes.end() : std::ranges::find_if(routes, is_more_general);
        routes.insert(place, std::move(own));
    }
}

void merge(Value& table, const Value& changes) {
    for (const Member& change : changes.members) {
        const auto own = std::ranges::find(table.members, change.key, &Member::key);
        if (own == table.members.end()) {
            table.members.push_back(change);
        } else if (is_table(own->value) && is_table(change.value)) {
            merge(own->value, change.value);
        } else if (is_array_of_tables(own->value) && is_array_of_tables(change.value)) {
            const auto merge_tables = change.key == "route" ? merge_routes : merge_by_name;
            merge_tables(own->value.elements, change.value.elements);
        } else {
            own->value = change.value;
        }
    }
}

// ---- Writing ----

std::string protected_string(std::string_view text) {
    std::string out;
    for (const char c : config::toml_string(text))
        out += c == '$' && !out.ends_with(kUnsetVariable) ? "\\u0024" : std::string(1, c);
    return out;
}

std::string key_of(const Member& member) {
    constexpr std::string_view kBare = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-";
    const bool is_bare = !member.key.empty() && member.key.find_first_not_of(kBare) == std::string::npos;
    return is_bare ? member.key : protected_string(member.key);
}

std::string literal(const Value& value) {
    std::vector<std::string> parts;
    switch (value.kind) {
        case Value::Kind::kString:
            return protected_string(value.string);
        case Value::Kind::kInteger:
            return fmt::to_string(value.integer);
        case Value::Kind::kNumber:
            return fmt::to_string(value.number);
        case Value::Kind::kBoolean:
            return value.boolean ? "true" : "false";
        case Value::Kind::kTime:
            return "00:00:00";  // no setting takes a time
        case Value::Kind::kArray:
            for (const Value& element : value.elements)
                parts.push_back(literal(element));
            return fmt::format("[{}]", fmt::join(parts, ", "));
        case Value::Kind::kTable:
            break;
    }
    for (const Member& member : value.members)
        parts.push_back(key_of(member) + " = " + literal(member.value));
    return config::inline_table(parts);
}

std::string section(const std::string& header, const Value& table) {
    std::string text = "\n[" + header + "]\n";
    for (const Member& member : table.members)
        text += key_of(member) + " = " + literal(member.value) + "\n";
    return text;
}

std::string document_text(const Value& root) {
    std::string loose_keys;
    std::string sections;
    for (const Member& member : root.members) {
        const Value& value = member.value;
        if (is_array_of_tables(value)) {
            for (const Value& table : value.elements)
                sections += section("[" + key_of(member) + "]", table);
        } else if (!is_table(value)) {
            loose_keys += key_of(member) + " = " + literal(value) + "\n";
        } else if (!value.members.empty() && std::ranges::all_of(value.members, is_table, &Member::value)) {
            for (const Member& inner : value.members)
                sections += section(key_of(member) + "." + key_of(inner), inner.value);
        } else {
            sections += section(key_of(member), value);
        }
    }
    return loose_keys.empty() ? sections.erase(0, 1) : loose_keys + sections;
}

// ---- Finding the user's lines ----

// Maps the positions of the merged file to those of the user's file.
using Origins = std::map<Position, Position>;

// Records the origin of each position in `merged`. `change` is the corresponding value in the user's file. If
// the user wrote no such value, `change` is an empty table that has the position of the enclosing value.
void find_origins(const Value& merged, const Value& change, Origins& origins) {
    origins[merged.at] = change.at;
    Value absent;
    absent.at = change.at;
    for (const Member& member : merged.members) {
        const auto same = std::ranges::find(change.members, member.key, &Member::key);
        const bool found = same != change.members.end();
        origins[member.at] = found ? same->at : change.at;
        find_origins(member.value, found ? same->value : absent, origins);
    }

    // Pair the array elements by name. Elements that share a name, or have none, are paired in order, because
    // the merge does not reorder them.
    std::multimap<std::string, const Value*> unmatched;
    for (const Value& element : change.elements)
        unmatched.emplace(table_name(element), &element);
    absent.at = {};
    // --exactly-once inserts copies of a route right before the original route. Map each copy to the same
    // lines of the user's file as the original.
    std::vector<const Value*> copies;
    for (const Value& element : merged.elements) {
        const auto [same, end] = unmatched.equal_range(table_name(element));
        copies.push_back(&element);
        if (same == end && table_name(element).starts_with("exactly-once-")) continue;
        for (const Value* const copy : copies)
            find_origins(*copy, same != end ? *same->second : absent, origins);
        copies.clear();
        if (same != end) unmatched.erase(same);
    }
}

// Translates a line number inside a diagnostic's text, as in "route 'all' (line 7) comes first", to the line
// in the user's file.
void translate_line(std::string& reason, const Origins& origins) {
    constexpr std::string_view kLine = "line ";
    const std::size_t begin = reason.rfind(kLine);
    if (begin == std::string::npos) return;
    unsigned line = 0;
    const char* const end =
        std::from_chars(&reason[begin + kLine.size()], reason.data() + reason.size(), line).ptr;
    const auto origin = origins.lower_bound({.line = line});
    if (line == 0 || *end != ')' || origin == origins.end()) return;
    reason.replace(
        begin, static_cast<std::size_t>(end - &reason[begin]),
        origin->second.line == 0 ? "a line that inject adds" : fmt::format("line {}", origin->second.line));
}

}  // namespace file_changes
}  // namespace

Result<std::string> canonical_changes(std::string_view text, const std::string& name) {
    // A pod's annotations are limited to 256 KiB. They hold the changes twice: once alone, and once as part
    // of the merged file.
    constexpr std::size_t kChangesMax = std::size_t{100} << 10;
    if (text.size() > kChangesMax)
        return Error{name + ": the file is larger than 100 KiB; use --config-map instead"};

    config::Diagnostics diagnostics(name);
    const config::Value changes = config::parse_document(text, diagnostics);
    if (diagnostics.has_errors()) return Error{config::to_string(diagnostics.take().front())};
    return file_changes::document_text(changes);
}

SidecarFile with_changes(std::string_view file, std::string_view changes,
                         const std::vector<std::string>& exactly_once_paths,
                         const config::HostPort& application) {
    config::Diagnostics none("");
    const config::Value written = config::parse_document(file, none);
    config::Value merged = written;
    file_changes::merge(merged, config::parse_document(changes, none));
    GuardOptOuts opt_outs = inherit_protections(merged, written, application);
    protect_exactly_once_paths(merged, opt_outs, exactly_once_paths, application);
    return {.text = file_changes::document_text(merged), .guard_opt_outs = std::move(opt_outs)};
}

void point_at_changes(std::vector<config::Diagnostic>& diagnostics, std::string_view merged,
                      std::string_view changes, const std::string& name) {
    config::Diagnostics none("");
    config::Value own = config::parse_document(changes, none);
    own.at = {};
    // The initial entry ensures that the lookup below finds an entry at or before every position.
    file_changes::Origins origins{{config::Position{}, config::Position{}}};
    file_changes::find_origins(config::parse_document(merged, none), own, origins);

    for (config::Diagnostic& diagnostic : diagnostics) {
        const config::Position origin =
            std::prev(origins.upper_bound({diagnostic.line, diagnostic.column}))->second;
        if (origin.line != 0) diagnostic.file = name;
        diagnostic.line = origin.line;
        diagnostic.column = origin.column;
        file_changes::translate_line(diagnostic.reason, origins);
    }
}

}  // namespace outrider::cli
