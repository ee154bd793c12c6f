#include "config/load.h"

#include "base/process_limits.h"
#include "config/diagnostics.h"
#include "config/document.h"
#include "config/reader.h"
#include "config/resources.h"
#include "config/sections.h"
#include "config/source.h"
#include "config/validate.h"

namespace outrider::config {

Settings read_sections(TableReader& root, TableReader& routing, const std::string& host_name) {
    Settings settings;
    read_node(root, settings.node);
    read_runtime(root, settings.runtime);
    read_admin(root, settings.admin);
    read_log(root, settings.log);
    read_drain(root, settings.drain);
    read_trace(root, settings.trace);
    read_tls(root, settings.tls);
    read_listeners(root, settings.listeners);
    read_routes(routing, settings.routes);
    read_clusters(routing, settings.clusters);
    read_stores(root, settings.stores);
    read_quorum(root, settings.control);
    read_gossip(root, settings.gossip);
    read_leadership(root, settings.leadership);
    if (settings.node.name.empty()) settings.node.name = usable_host_name(host_name);
    return settings;
}

namespace {

Settings read_settings(const Value& document, ReadContext context, const std::string& host_name) {
    TableReader root(context, document, "");
    Settings settings = read_sections(root, root, host_name);
    root.finish();
    return settings;
}

// Collects the keys by reading a file that has every table, so the readers need no separate list of keys.
const KeyIndex& all_keys() {
    constexpr std::string_view kEveryTable = R"(
[node]
[runtime]
[admin]
[log]
[drain]
[trace]
[tls]
[[listener]]
[[route]]
match.headers = {}
clusters = [{}]
respond = {}
redirect = {}
rewrite = {}
headers = { request = {}, response = {} }
mirror = {}
retry = { backoff = {}, budget = {} }
hedge = {}
rate_limit = {}
concurrency = {}
fault = {}
idempotency = {}
collapse = {}
batch = {}
[[cluster]]
health = {}
outlier = {}
limits = {}
channel = {}
[store.NAME]
[control]
[leadership.NAME]
)";
    static const KeyIndex index = [&] {
        KeyIndex out;
        Diagnostics ignored("");
        const EnvLookup none = [](const std::string&) { return std::nullopt; };
        read_settings(parse_document(kEveryTable, ignored), {ignored, none, &out}, "");
        return out;
    }();
    return index;
}

}  // namespace

LoadResult parse(std::string_view text, const std::string& file_name, const EnvLookup& env,
                 const std::string& host_name, std::optional<Bytes> memory_limit) {
    LoadResult result;
    Diagnostics diagnostics(file_name);
    if (is_text(text, diagnostics)) {
        const Value document = parse_document(text, diagnostics);
        if (!diagnostics.has_errors()) {
            Settings settings = read_settings(document, {diagnostics, env, nullptr, all_keys}, host_name);
            fit_stores(settings, memory_limit, diagnostics);
            validate(settings, diagnostics);
            if (!diagnostics.has_errors()) result.settings = std::move(settings);
        }
    }
    result.diagnostics = diagnostics.take();
    return result;
}

LoadResult load_file(const std::string& path) {
    Result<std::string> text = read_file(path);
    if (!text) {
        Diagnostics diagnostics(path);
        diagnostics.error({}, "", text.error());
        return {.settings = std::nullopt, .diagnostics = diagnostics.take()};
    }
    return parse(*text, path, process_environment(), host_name(), memory_limit());
}

}  // namespace outrider::config
