#include "config/version_text.h"

#include <algorithm>
#include <deque>
#include <map>

#include "base/bytes.h"
#include "config/sections.h"
#include "config/text/credentials.h"
#include "config/text/environment.h"
#include "config/text/field_printer.h"
#include "config/text/source.h"
#include "config/text/suggest.h"
#include "config/text/syntax.h"

namespace outrider::config {
namespace {

Value document_of(std::string_view text) {
    Diagnostics ignored("");
    return parse_document(text, ignored);
}

const std::vector<Value>& entries_of(const Value& document, std::string_view section) {
    static const std::vector<Value> none;
    const Value* const list = member_named(document, section);
    return list == nullptr ? none : list->elements;
}

std::string name_of(const Value& entry) {
    const Value* const name = member_named(entry, "name");
    return name == nullptr ? std::string() : name->string;
}

std::string label_of(const Value& document, const std::string& section, std::size_t index) {
    const std::vector<Value>& entries = entries_of(document, section);
    const std::string name = index < entries.size() ? name_of(entries[index]) : "";
    return name.empty() ? indexed(section, index) : section + " " + in_quotes(name);
}

bool has_variable(std::string_view text) {
    bool found = false;
    expand_environment(text, [&](const std::string&) {
        found = true;
        return std::nullopt;
    });
    return found;
}

// Takes one header, or one key with its value, from valid TOML. The result has no comments.
std::string take_statement(std::string_view& text) {
    std::string out;
    std::size_t at = 0;
    for (int depth = 0; at < text.size();) {
        const char c = text[at];
        if (c == '"' || c == '\'') {
            const std::size_t end = end_of_string(text, at);
            out += text.substr(at, end - at);
            at = end;
        } else if (c == '#') {
            out.erase(out.find_last_not_of(" \t") + 1);
            at = std::min(text.find('\n', at), text.size());
        } else {
            out += text[at++];
            depth += (c == '[' || c == '{') - (c == ']' || c == '}');
            if (c == '\n' && depth == 0) break;
        }
    }
    text.remove_prefix(at);
    return out;
}

// Replaces each variable by a word that depends on its name and default, in a form that is valid for `key`.
void write_stand_ins(Value& value, std::string_view key) {
    for (Value& element : value.elements)
        write_stand_ins(element, key);
    for (Member& member : value.members)
        write_stand_ins(member.value, member.key);
    if (!has_variable(value.string)) return;
    const auto word = [](const std::string& text) {
        return "v" + std::to_string(std::hash<std::string>()(text) % 1'000'000'007);
    };
    const auto stand_in = [&](const std::string& name) {
        const std::string& written = value.string;
        const std::size_t at = written.find("${" + name + ":-");
        return word(at == std::string::npos ? name : written.substr(at, written.find('}', at) - at));
    };
    std::string text = expand_environment(value.string, stand_in).text;
    const bool is_path = key == "path" || key == "path_prefix" || key == "prefix";
    const bool is_selector = key == "key" || key == "hash_key" || key == "scope";
    if (key == "endpoints") text = word(value.string) + ":1";
    if (key == "discover") text = "dns:" + word(value.string) + ":1";
    if (is_path && !text.starts_with('/')) text.insert(0, "/");
    if (is_selector && text.find(':') == std::string::npos) text.insert(0, "header:");
    value.string = escape_environment(text);
}

// An invalid value keeps its default. The sidecars report such mistakes.
Settings routing_settings(Value document, std::string_view service) {
    write_stand_ins(document, "");
    Diagnostics ignored("");
    const EnvLookup no_environment;
    ReadContext context{ignored, no_environment};
    const Value nothing;
    TableReader root(context, nothing, "");
    TableReader routing(context, document, "");
    Settings settings = read_sections(root, routing, "");
    for (RouteSettings& route : settings.routes) {
        if (route.idempotency && route.idempotency->key_namespace.empty())
            route.idempotency->key_namespace = service;
    }
    return settings;
}

std::vector<std::string> section_names() {
    Diagnostics ignored("");
    const EnvLookup no_environment;
    ReadContext context{ignored, no_environment};
    const Value nothing;
    TableReader root(context, nothing, "");
    read_sections(root, root, "");
    return root.known();
}

// ---- differences ----

// Maps each dotted key of a route or cluster to its value in TOML.
using FlatEntry = std::map<std::string, std::string>;

std::string literal_of(const Value& value) {
    std::vector<std::string> parts;
    for (const Value& element : value.elements)
        parts.push_back(literal_of(element));
    for (const Member& member : value.members)
        parts.push_back(key_text(member.key) + " = " + literal_of(member.value));
    if (value.kind == Value::Kind::kArray) return "[" + joined(parts, ", ") + "]";
    if (value.kind == Value::Kind::kTable) return inline_table(parts);
    if (value.kind == Value::Kind::kInteger) return std::to_string(value.integer);
    if (value.kind == Value::Kind::kNumber) return number_text(value.number);
    if (value.kind == Value::Kind::kBoolean) return value.boolean ? "true" : "false";
    return toml_string(value.string);
}

void sort_keys(Value& value) {
    std::ranges::sort(value.members, {}, &Member::key);
    for (Value& element : value.elements)
        sort_keys(element);
    for (Member& member : value.members)
        sort_keys(member.value);
}

void flatten(const Value& table, const std::string& prefix, FlatEntry& out) {
    for (const Member& member : table.members) {
        const std::string key = prefix + key_text(member.key);
        if (member.value.members.empty()) {
            out[key] = literal_of(member.value);
        } else {
            flatten(member.value, key + ".", out);
        }
    }
}

std::vector<FlatEntry> flat_entries(const Value& document, std::string_view section) {
    std::vector<FlatEntry> out;
    for (const Value& entry : entries_of(document, section))
        flatten(entry, "", out.emplace_back());
    return out;
}

std::string shown_value(const std::string& key, const std::string& literal) {
    constexpr std::size_t kShownBytesMax = 300;
    const bool secret =
        key.find("headers.") != std::string::npos && carries_credentials(key.substr(key.rfind('.') + 1));
    if (secret && !has_variable(literal)) return "\"***\"";
    std::size_t end = kShownBytesMax;
    while (end < literal.size() && (literal[end] & 0xc0) == 0x80)
        ++end;  // keeps UTF-8 whole
    return end < literal.size() ? literal.substr(0, end) + "..." : literal;
}

std::string summary_of(const FlatEntry& entry) {
    std::vector<std::string> parts;
    for (const auto& [key, literal] : entry) {
        if (key != "name") parts.push_back(key + " = " + shown_value(key, literal));
    }
    return joined(parts, ", ");
}

// Returns the old entry that each new one continues. Entries pair up by their names. Those without a name
// pair up by their whole content, or else by their listener and match.
std::vector<std::optional<std::size_t>> pair_up(const std::vector<FlatEntry>& before,
                                                const std::vector<FlatEntry>& after) {
    std::vector<std::optional<std::size_t>> out(after.size());
    std::vector<bool> paired(before.size());
    for (const bool whole : {true, false}) {
        const auto identity = [whole](FlatEntry entry) {
            const bool named = entry.contains("name");
            std::erase_if(entry, [&](const auto& field) {
                if (named) return field.first != "name";
                return !whole && field.first != "listener" && !field.first.starts_with("match.");
            });
            return entry;
        };
        std::map<FlatEntry, std::deque<std::size_t>> free;
        for (std::size_t i = 0; i < before.size(); ++i) {
            if (!paired[i]) free[identity(before[i])].push_back(i);
        }
        for (std::size_t k = 0; k < after.size(); ++k) {
            const auto found = out[k] ? free.end() : free.find(identity(after[k]));
            if (found == free.end() || found->second.empty()) continue;
            out[k] = found->second.front();
            paired[found->second.front()] = true;
            found->second.pop_front();
        }
    }
    return out;
}

void list_changed_keys(const std::string& label, const FlatEntry& was, const FlatEntry& is,
                       std::vector<std::string>& out) {
    FlatEntry keys = was;
    keys.insert(is.begin(), is.end());
    for (const auto& field : keys) {
        const std::string& key = field.first;
        if (was.contains(key) && is.contains(key) && was.at(key) == is.at(key)) continue;
        const auto shown = [&](const FlatEntry& entry) {
            return entry.contains(key) ? shown_value(key, entry.at(key)) : "(not set)";
        };
        out.push_back("~ " + label + ": " + key + " = " + shown(was) + " -> " + shown(is));
    }
}

void list_differences(const Value& before, const Value& after, const std::string& section,
                      std::vector<std::string>& out) {
    const std::vector<FlatEntry> was = flat_entries(before, section), is = flat_entries(after, section);
    const std::vector<std::optional<std::size_t>> origins = pair_up(was, is);
    std::vector<bool> stays(was.size());
    for (const std::optional<std::size_t>& origin : origins) {
        if (origin) stays[*origin] = true;
    }
    for (std::size_t i = 0; i < was.size(); ++i) {
        if (!stays[i]) out.push_back("- " + label_of(before, section, i) + ": " + summary_of(was[i]));
    }
    std::optional<std::size_t> previous;
    for (std::size_t k = 0; k < is.size(); ++k) {
        const std::string label = label_of(after, section, k);
        if (!origins[k]) {
            out.push_back("+ " + label + ": " + summary_of(is[k]));
            continue;
        }
        if (section == "route" && previous && origins[*previous] > origins[k])
            out.push_back("~ " + label + " now comes after " + label_of(after, section, *previous));
        previous = k;
        list_changed_keys(label, was[*origins[k]], is[k], out);
    }
}

}  // namespace

bool is_routing(std::string_view section) {
    return section == "route" || section == "cluster";
}

Value parse_version(std::string_view text, Diagnostics& diagnostics) {
    Value document = is_text(text, diagnostics) ? parse_document(text, diagnostics) : Value{};
    if (!diagnostics.has_errors() && member_named(document, "route") == nullptr)
        diagnostics.error({1, 1}, "route",
                          "missing; a version replaces all routes, so it needs at least one [[route]]");
    return document;
}

std::string routing_text(std::string_view file) {
    if (document_of(file).members.empty()) return {};
    if (file.starts_with("\xef\xbb\xbf")) file.remove_prefix(3);  // a byte order mark
    std::string out;
    bool below_header = false, kept = false;
    while (!file.empty()) {
        const std::string statement = take_statement(file);
        const std::size_t first = statement.find_first_not_of(" \t");
        const bool header = first != std::string::npos && statement[first] == '[';
        // The library reads the first key, which may be quoted or escaped.
        if (header || !below_header) {
            const Value alone = document_of(statement);
            kept = !alone.members.empty() && is_routing(alone.members.front().key);
        }
        below_header |= header;
        const auto lines = static_cast<std::size_t>(std::count(statement.begin(), statement.end(), '\n'));
        out += kept ? statement : std::string(lines, '\n');
    }
    while (out.ends_with("\n\n"))
        out.pop_back();
    return out;
}

std::string canonical_routing(std::string_view file) {
    Value document = document_of(file);
    sort_keys(document);
    std::vector<std::string> lines;
    for (const Value& cluster : entries_of(document, "cluster"))
        lines.push_back("cluster " + literal_of(cluster));
    std::sort(lines.begin(), lines.end());
    for (const Value& route : entries_of(document, "route"))
        lines.push_back("route " + literal_of(route));
    return joined(lines, "\n");
}

VersionText version_from(const std::string& name, std::string_view file, std::string_view service) {
    Diagnostics diagnostics(name);
    const Value document = parse_version(file, diagnostics);
    const std::vector<std::string> known = section_names();
    VersionText out;
    for (const Member& section : document.members) {
        if (is_routing(section.key) || diagnostics.full()) continue;
        out.left_out.push_back(section.key);
        if (std::find(known.begin(), known.end(), section.key) == known.end())
            diagnostics.unknown_key(section.at, key_text(section.key), did_you_mean(section.key, known));
    }
    const Value* const node = member_named(document, "node");
    const Value* const named = node == nullptr ? nullptr : member_named(*node, "service");
    // Only a sidecar knows the value of a variable.
    if (named != nullptr && !has_variable(named->string) && named->string != service) {
        diagnostics.error(named->at, "node.service",
                          "the file belongs to the service " + in_quotes(named->string) + ", not to " +
                              in_quotes(service) + "; check the file and --service");
    }
    if (!diagnostics.has_errors()) out.text = routing_text(file);
    out.mistakes = diagnostics.take();
    return out;
}

std::string explain(const Weakening& found, const Value& before, const Value& after) {
    const std::string was = label_of(before, "route", found.before);
    const std::string is = found.after ? label_of(after, "route", *found.after) : was;
    return was + " " + std::string(found.reason) + (is == was ? "" : " (see the new " + is + ")");
}

std::vector<LostGuardrail> lost_guardrails(std::string_view before, std::string_view after,
                                           std::string_view service) {
    const Value was = document_of(before), is = document_of(after);
    std::vector<LostGuardrail> out;
    for (const Weakening& found : weakenings(routing_settings(was, service), routing_settings(is, service)))
        out.push_back({std::string(found.guardrail), explain(found, was, is)});
    return out;
}

std::vector<std::string> differences(std::string_view before, std::string_view after) {
    const Value was = document_of(before), is = document_of(after);
    std::vector<std::string> out;
    list_differences(was, is, "route", out);
    list_differences(was, is, "cluster", out);
    return out;
}

}  // namespace outrider::config
