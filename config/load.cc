#include "config/load.h"

#include <algorithm>
#include <span>

#include "base/process_limits.h"
#include "base/route_name.h"
#include "config/file_references.h"
#include "config/load_admin.h"
#include "config/load_control.h"
#include "config/resources.h"
#include "config/rules/catch_all.h"
#include "config/rules/rules.h"
#include "config/rules/validate.h"
#include "config/schema.h"
#include "config/sections.h"
#include "config/text/diagnostics.h"
#include "config/text/document.h"
#include "config/text/field_reader.h"
#include "config/text/reader.h"
#include "config/text/source.h"
#include "config/text/variables.h"

namespace outrider::config {
namespace {

template <typename T>
void apply_rules_to_each(std::span<TableReader> tables, std::vector<T>& entries) {
    for (std::size_t i = 0; i < tables.size(); ++i)
        apply_rules(tables[i], entries[i]);
}

}  // namespace

Settings read_sections(TableReader& root, TableReader& routing, const std::string& host_name) {
    Settings settings;
    FieldReader own_fields(root);
    FieldReader routing_fields(routing);
    describe(own_fields, routing_fields, settings);

    apply_rules_to_each(root.children("listener"), settings.listeners);
    apply_rules_to_each(routing.children("route"), settings.routes);
    apply_rules_to_each(routing.children("cluster"), settings.clusters);
    apply_rules_to_each(root.children("store"), settings.stores);
    apply_rules_to_each(root.children("leadership"), settings.leadership);
    if (TableReader* control = root.child("control")) apply_rules(*control, *settings.control);

    if (settings.node.name.empty()) settings.node.name = usable_host_name(host_name);
    for (std::size_t i = 0; i < settings.routes.size(); ++i) {
        if (settings.routes[i].name.empty()) settings.routes[i].name = default_route_name(i);
    }
    const auto by_name = [](const auto& a, const auto& b) { return a.name < b.name; };
    std::sort(settings.stores.begin(), settings.stores.end(), by_name);
    std::sort(settings.leadership.begin(), settings.leadership.end(), by_name);
    default_namespaces(settings);
    return settings;
}

EnvLookup ParsedFile::lookup(EnvLookup env) const {
    return [this, variable = std::move(env)](const std::string& wanted) -> std::optional<std::string> {
        if (const auto found = files.find(wanted); found != files.end()) return found->second;
        return variable && !wanted.starts_with(kFilePrefix) ? variable(wanted) : std::nullopt;
    };
}

ParsedFile parse_file(std::string_view text, const std::string& file_name, const EnvLookup& source,
                      const std::string& host_name, std::optional<Bytes> memory_limit) {
    ParsedFile file{file_name, std::string(text)};
    const EnvLookup env = [&](const std::string& name) -> std::optional<std::string> {
        if (!source) return std::nullopt;
        if (!name.starts_with(kFilePrefix)) return source(name);
        if (!file.files.contains(name)) file.files[name] = source(name);
        return file.files[name];
    };
    Diagnostics diagnostics(file_name);
    if (is_text(text, diagnostics)) file.document = parse_document(text, diagnostics);
    limit_substitutions(file.document, env, diagnostics);
    if (!diagnostics.has_errors()) {
        ReadContext context{diagnostics, env, all_keys};
        TableReader root(context, file.document, "");
        Settings settings = read_sections(root, root, host_name);
        root.finish();
        fit_stores(settings, memory_limit, diagnostics);
        validate(settings, diagnostics);
        inherit_idempotency(settings, diagnostics);
        for (const Member& section : file.document.members)
            add_file_references(section, settings.file_references);
        if (!diagnostics.has_errors()) file.loaded.settings = std::move(settings);
    }

    file.loaded.diagnostics = diagnostics.take();
    if (file.loaded.diagnostics.empty()) return file;
    const Variables variables(file.document, env);
    for (Diagnostic& found : file.loaded.diagnostics)
        variables.conceal(found);
    return file;
}

LoadResult parse(std::string_view text, const std::string& file_name, const EnvLookup& env,
                 const std::string& host_name, std::optional<Bytes> memory_limit) {
    return parse_file(text, file_name, env, host_name, memory_limit).loaded;
}

LoadResult load_file(const std::string& path) {
    Result<std::string> text = read_file(path);
    if (!text) {
        Diagnostics diagnostics(path);
        diagnostics.error({}, "", text.error().message);
        return {.settings = std::nullopt, .diagnostics = diagnostics.take()};
    }
    return parse(*text, path, process_environment(), host_name(), memory_limit());
}

Result<HostPort> load_admin_address(const std::string& path) {
    const Result<std::string> text = read_file(path);
    if (!text) return text.error().with_context(path);

    Diagnostics diagnostics(path);
    Value document = is_text(*text, diagnostics) ? parse_document(*text, diagnostics) : Value();
    const EnvLookup env = process_environment();
    limit_substitutions(document, env, diagnostics);
    ReadContext context{diagnostics, env, all_keys};
    TableReader root(context, document, "");
    const Settings settings = read_sections(root, root, host_name());
    root.finish();

    if (diagnostics.has_errors() && is_control_file(path))
        return Error{path + " configures a control-plane node, not a sidecar"};
    const Variables variables(document, env);
    for (Diagnostic& diagnostic : diagnostics.take()) {
        variables.conceal(diagnostic);
        const bool in_other_table =
            diagnostic.key.find('.') != std::string::npos && !diagnostic.key.starts_with("admin.");
        if (diagnostic.severity == Diagnostic::Severity::kError && !in_other_table)
            return Error{to_string(diagnostic)};
    }

    if (!root.has("listener") && !root.has("leadership"))
        return Error{path + " has no [[listener]], so it does not configure a sidecar"};
    return settings.admin.listen;
}

}  // namespace outrider::config
