// Keys and request ids come from clients, so all text from the sidecar is escaped before it is printed.
#include "cli/keys.h"

#include <algorithm>
#include <cstdio>
#include <functional>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include <CLI/CLI.hpp>
#include <nlohmann/json.hpp>

#include "base/byte_order_mark.h"
#include "base/bytes.h"
#include "base/contains.h"
#include "base/hex.h"
#include "base/terminal.h"
#include "base/units.h"
#include "cli/common/admin_client.h"
#include "cli/common/options.h"
#include "cli/ctl/run.h"
#include "cli/keys_trial.h"
#include "config/text/source.h"
#include "filters/idempotency/rules/key.h"
#include "filters/idempotency/rules/label.h"
#include "proxy/reports/key_filter.h"

namespace outrider::cli {

namespace {

// Holds one entry of a store, as proxy/reports/key_search.h describes it.
using KeyEntry = nlohmann::ordered_json;

// Holds the filters of `keys list`, by their names in the admin API. An empty value matches everything. A
// sidecar rejects a filter that it does not know, and so never lists too many keys.
using KeySelection = std::map<std::string, std::string>;

struct KeysOptions {
    AdminTarget target;
    std::string timeout = "60s";
    std::string store;  // empty: all stores
    KeySelection selection;
    std::vector<std::string> keys;
    bool json = false;
    bool response = false;
    bool executed = false;
    bool not_executed = false;
    bool force = false;

    // The response that retries of an executed request will get.
    int status = 0;
    std::string body;
};

// Dots are escaped too, so that the idempotency key ".." is not read as a step in the path.
std::string percent_encode(std::string_view text) {
    return percent_encoded(text, /*safe=*/"-_");
}

// Works like failed(), but escapes the reason.
int keys_failed(std::string_view reason) {
    return failed(printable(reason));
}

// Returns one member of an entry as printable text, or "-" if the member is missing or empty.
std::string cell_of(const KeyEntry& entry, const std::string& member) {
    const KeyEntry value = entry.value(member, KeyEntry(""));
    const std::string text = value.is_string() ? value.get<std::string>() : value.dump();
    return text.empty() ? "-" : printable(std::string_view(text));
}

// Returns the values that the route's `record` has saved, as printable text, or "-".
std::string recorded_of(const KeyEntry& entry) {
    const KeyEntry values = entry.value("recorded", KeyEntry::object());
    std::vector<std::string> pairs;
    for (const auto& value : values.items())
        pairs.push_back(printable(std::string_view(value.key())) + "=" + cell_of(values, value.key()));
    return pairs.empty() ? "-" : outrider::joined(pairs, " ");
}

// Holds the results of several lookups, each entry once.
class FoundEntries {
  public:
    void add(const KeyEntry& entry) {
        const std::string id = entry.value("id", "");
        if (!by_id_[id].emplace(entry.value("store", ""), entry).second) return;
        by_key_digest_[entry.value("key_digest", "")].push_back(entry);
    }

    // Returns the entries whose id is `name`. If there are none, returns those whose idempotency key it is.
    std::vector<KeyEntry> matching(const std::string& name) const {
        const auto id = idempotency::parse_digest(name);
        if (const auto stores = id ? by_id_.find(id->hex()) : by_id_.end(); stores != by_id_.end()) {
            std::vector<KeyEntry> entries;
            for (const auto& [store, entry] : stores->second)
                entries.push_back(entry);
            return entries;
        }
        // JSON cannot hold every key, so the digests are compared.
        const std::string stored = name.substr(0, idempotency::PackedLabel::kPartMax);
        const auto entries = by_key_digest_.find(idempotency::client_key_digest(stored).hex());
        return entries != by_key_digest_.end() ? entries->second : std::vector<KeyEntry>();
    }

  private:
    std::map<std::string, std::map<std::string, KeyEntry>> by_id_;  // and then by store
    std::map<std::string, std::vector<KeyEntry>> by_key_digest_;
};

// Calls the paths below /idempotency on one sidecar's admin endpoint. Each call blocks.
class KeysClient {
  public:
    // Asks the sidecar for its stores. Fails if it does not respond, or has no store that `options` selects.
    static Result<KeysClient> connect(const KeysOptions& options) {
        const auto address = admin_address(options.target);
        if (!address) return address.error();
        KeysClient client(*address, *parse_duration(options.timeout));
        const auto response = client.call("GET", "/idempotency");
        if (!response) return response.error();
        if (response->status != 200) return Error{response->detail()};
        for (const KeyEntry& store : response->body.value("stores", KeyEntry::array())) {
            const std::string name = store.value("store", "");
            if (!options.store.empty() && name != options.store) continue;
            client.stores_.push_back(name);
            const std::string kind = store.value("kind", "");
            if (kind == "redis") client.scanned_stores_.insert(name);
            if (kind == "redis" || kind == "postgres") client.has_shared_store_ = true;
        }
        if (!client.stores_.empty()) return client;
        return Error{options.store.empty() ? "this sidecar has no idempotency key store"
                                           : "this sidecar has no key store named \"" + options.store + "\""};
    }

    const std::vector<std::string>& stores() const { return stores_; }
    bool has_shared_store() const { return has_shared_store_; }

    // Passes each selected entry to `on_entry` once. After an error, some entries may have been passed
    // already.
    Result<void> list(const std::string& store, const KeySelection& selection,
                      const std::function<void(const KeyEntry&)>& on_entry) const {
        std::string path = "/idempotency/" + store + "?";
        for (const auto& [name, value] : selection) {
            if (!value.empty()) path += name + "=" + percent_encode(value) + "&";
        }
        path += "cursor=";
        std::set<std::string> seen;
        std::string cursor;
        do {
            const auto page = call("GET", path + percent_encode(cursor));
            if (!page) return page.error();
            if (page->status != 200) return Error{"store " + store + ": " + page->detail()};
            for (const KeyEntry& entry : page->body.value("keys", KeyEntry::array())) {
                if (seen.insert(entry.value("id", "")).second) on_entry(entry);
            }
            cursor = page->body.value("cursor", "");
        } while (!cursor.empty());
        return {};
    }

    // Returns the entries whose id is `key`. If there are none, returns those whose idempotency key is `key`.
    // Fails if any store fails, because that store may hold another match. `why_absent` gets the reasons that
    // the stores without a match give.
    Result<std::vector<KeyEntry>> find(const std::string& key, std::vector<std::string>& why_absent) const {
        std::vector<KeyEntry> matches;
        for (const std::string& store : stores_) {
            const auto found = call("GET", "/idempotency/" + store + "/" + percent_encode(key));
            if (!found) return found.error();
            if (found->status == 200) {
                matches.push_back(found->body);
            } else if (found->status == 409) {
                for (const KeyEntry& entry : found->body.value("keys", KeyEntry::array()))
                    matches.push_back(entry);
            } else if (found->status != 404) {
                return Error{"store " + store + ": " + found->detail()};
            } else {
                for (const KeyEntry& reason : found->body.value("reasons", KeyEntry::array())) {
                    const std::string line = reason.value("title", "") + ". " + reason.value("text", "");
                    if (!contains(why_absent, line)) why_absent.push_back(line);
                }
            }
        }
        const auto has_other_id = [&](const KeyEntry& entry) { return !iequals(entry.value("id", ""), key); };
        if (!std::ranges::all_of(matches, has_other_id)) std::erase_if(matches, has_other_id);
        return matches;
    }

    // Adds the entries that have one of `names` as their id or key. `state` limits those found by key, unless
    // it is empty. Fails if any store fails.
    Result<void> find_all(const std::vector<std::string>& names, const std::string& state,
                          FoundEntries& found) const {
        // The admin endpoint accepts a path and query of 8 KiB.
        constexpr std::size_t kListBytesMax = 7000;
        for (const std::string& store : stores_) {
            // The names share a request only if that saves scans.
            const std::size_t list_bytes_max = scanned_stores_.contains(store) ? kListBytesMax : 0;
            for (auto name = names.begin(); name != names.end();) {
                const auto first = name;
                std::string list = percent_encode(*name);
                for (++name;
                     name != names.end() && list.size() + percent_encode(*name).size() < list_bytes_max;
                     ++name)
                    list += "," + percent_encode(*name);
                const auto page =
                    call("GET",
                         "/idempotency/" + store + "?keys=" + list + (state.empty() ? "" : "&state=" + state),
                         "", name - first);
                if (!page) return page.error();
                if (page->status != 200) return Error{"store " + store + ": " + page->detail()};
                for (const KeyEntry& entry : page->body.value("keys", KeyEntry::array()))
                    found.add(entry);
            }
        }
        return {};
    }

    Result<KeyEntry> stored_response(const KeyEntry& entry) const {
        const auto response = call(
            "POST", "/idempotency/" + entry.value("store", "") + "/" + entry.value("id", "") + "/response");
        if (!response) return response.error();
        if (response->status != 200) return Error{response->detail()};
        return response->body;
    }

    // Records the outcome that `options` names for the entry's request.
    Result<void> resolve(const KeyEntry& entry, const KeysOptions& options) const {
        const auto response =
            call("POST",
                 "/idempotency/" + entry.value("store", "") + "/" + entry.value("id", "") +
                     "/resolve?outcome=" + (options.executed ? "executed" : "not-executed") +
                     (options.force ? "&force" : "") +
                     (options.status != 0 ? "&status=" + std::to_string(options.status) : ""),
                 options.body);
        if (!response) return response.error();
        if (response->status != 200) return Error{response->detail()};
        return {};
    }

  private:
    struct Response {
        int status = 0;
        KeyEntry body;  // an object

        std::string detail() const {
            return body.value("detail", "the sidecar responded with status " + std::to_string(status));
        }
    };

    KeysClient(config::HostPort address, Duration timeout)
        : address_(std::move(address)), timeout_(timeout) {}

    Result<Response> call(const std::string& method, const std::string& path, const std::string& content = {},
                          std::ptrdiff_t lookups = 1) const {
        // --timeout applies to each key of a shared lookup. The bound keeps the product from overflowing.
        const Duration timeout =
            std::max(timeout_, std::min<Duration>(timeout_, std::chrono::hours(24)) * lookups);
        const auto response = admin_call(address_, method, path, timeout, content);
        if (!response)
            return Error{unreachable_message(address_, response.error().message), response.error().code};
        KeyEntry body = KeyEntry::parse(response->body, nullptr, /*allow_exceptions=*/false);
        if (!body.is_object()) return Error{"the sidecar's response to " + path + " is not a JSON object"};
        return Response{response->status, std::move(body)};
    }

    config::HostPort address_;
    Duration timeout_;
    std::vector<std::string> stores_;
    std::set<std::string> scanned_stores_;  // a search by key scans them
    bool has_shared_store_ = false;
};

// Prints entries as one table or one JSON array, without holding them all.
class EntryPrinter {
  public:
    EntryPrinter(std::FILE* out, bool json) : out_(out), json_(json) {}

    void add(const KeyEntry& entry) {
        if (json_) {
            const std::string text =
                entry.dump(/*indent=*/-1, ' ', /*ensure_ascii=*/true, KeyEntry::error_handler_t::replace);
            std::fprintf(out_, "%s\n%s", has_printed_ ? "," : "[", text.c_str());
            has_printed_ = true;
            return;
        }
        rows_.emplace_back();
        for (const char* member : {"claimed", "state", "store", "route", "key", "request_id", "id", "service",
                                   "method", "path", "status", "cause"})
            rows_.back().push_back(cell_of(entry, member));
        // The columns of the table are documented, and only its last one may contain spaces.
        if (entry.contains("recorded")) rows_.back().back() += "; " + recorded_of(entry);
        if (rows_.size() == kRowsMax) print_rows();
    }

    // Prints the remaining output. Returns false if any write has failed.
    bool finish() {
        if (json_) {
            std::fputs(has_printed_ ? "\n]\n" : "[]\n", out_);
        } else {
            print_rows();
        }
        return std::fflush(out_) == 0 && std::ferror(out_) == 0;
    }

  private:
    // A longer table is sorted and aligned in parts of this size.
    static constexpr std::size_t kRowsMax = 10'000;

    void print_rows() {
        std::ranges::sort(rows_);
        Table table({"TIME", "STATE", "STORE", "ROUTE", "KEY", "REQUEST_ID", "ID", "SERVICE", "METHOD",
                     "PATH", "STATUS", "CAUSE"});
        for (std::vector<std::string>& row : std::exchange(rows_, {}))
            table.add(std::move(row));
        const std::string text = table.text();

        // Only the first part of a table keeps the line with the titles.
        const std::size_t skipped = has_printed_ ? text.find('\n') + 1 : 0;
        std::fputs(text.c_str() + skipped, out_);
        has_printed_ = true;
    }

    std::FILE* const out_;
    const bool json_;
    bool has_printed_ = false;
    std::vector<std::vector<std::string>> rows_;
};

// Returns false if the output cannot be written.
bool print_entries(std::FILE* out, bool json, const std::vector<KeyEntry>& entries) {
    EntryPrinter printer(out, json);
    for (const KeyEntry& entry : entries)
        printer.add(entry);
    return printer.finish();
}

constexpr const char* kOutputLost = "cannot write to standard output";

int report_no_entry(const std::string& key) {
    return keys_failed(key + ": no entry has this key or id; write a key without quotes, and an id in full");
}

int list_entries(const KeysClient& client, const KeysOptions& options) {
    EntryPrinter printer(stdout, options.json);
    int code = 0;
    bool empty = true;
    std::string why_unrecorded;
    for (const std::string& store : client.stores()) {
        const auto listed = client.list(store, options.selection, [&](const KeyEntry& one) {
            empty = false;
            why_unrecorded = one.value("why_unrecorded", why_unrecorded);
            printer.add(one);
        });
        if (!listed) code = keys_failed(listed.error().message + "; the list is incomplete");
    }
    if (!printer.finish()) return failed(kOutputLost);
    if (!why_unrecorded.empty() && !options.json)
        print_escaped_line(stderr, "outrider: for some keys, " + why_unrecorded);
    if (code == 0 && empty && options.selection.at("state") == "unknown" && client.has_shared_store()) {
        std::fputs(
            "outrider: no keys have an unknown outcome right now; the keys of a killed sidecar stay in "
            "flight for up to 20 s (see --state in_flight)\n",
            stderr);
    }
    return code;
}

// Prints a response as `curl -i` does.
void print_response(const KeyEntry& response) {
    const auto print_fields = [&](const char* part) {
        for (const KeyEntry& field : response.value(part, KeyEntry::array()))
            print_escaped_line(stdout, field.value("name", "") + ": " + field.value("value", ""));
    };
    std::printf("\nHTTP %d\n", response.value("status", 0));
    print_fields("headers");
    std::fputs("\n", stdout);
    std::string body = response.value("body", "");
    if (response.value("body_encoding", "") == "base64") body.insert(0, "The body is not text. In base64:\n");
    if (!body.empty() && !body.ends_with('\n')) body += '\n';
    print_data(body);
    print_fields("trailers");
}

int show_entries(const KeysClient& client, const KeysOptions& options) {
    std::vector<std::string> why_absent;
    auto matches = client.find(options.keys.front(), why_absent);
    if (!matches) return keys_failed(matches.error().message);
    if (matches->empty()) {
        report_no_entry(options.keys.front());
        for (const std::string& reason : why_absent)
            print_escaped_line(stderr, "  " + reason);
        return failed("if the key has expired, search the access log for its key_digest: " +
                      idempotency::client_key_digest(options.keys.front()).hex());
    }

    int code = 0;
    for (KeyEntry& entry : *matches) {
        if (!options.response) break;
        if (const auto response = client.stored_response(entry)) {
            entry["response"] = *response;
        } else {
            code = keys_failed(entry.value("id", "") + ": " + response.error().message);
        }
    }
    if (options.json) return print_entries(stdout, /*json=*/true, *matches) ? code : failed(kOutputLost);
    const char* separator = "";
    for (const KeyEntry& entry : *matches) {
        std::fputs(separator, stdout);
        separator = "\n";
        for (const auto& member : entry.items()) {
            if (member.value().is_object() || member.key() == "etag") continue;
            std::printf("%-13s %s\n", member.key().c_str(), cell_of(entry, member.key()).c_str());
        }
        if (entry.contains("recorded")) std::printf("%-13s %s\n", "recorded", recorded_of(entry).c_str());
        if (entry.contains("response")) print_response(entry["response"]);
    }
    return std::fflush(stdout) == 0 && std::ferror(stdout) == 0 ? code : failed(kOutputLost);
}

const char* effect_of(const KeyEntry& entry, const KeysOptions& options) {
    if (entry.value("state", "") == "expired") return "dismissed; its key had expired";
    if (!options.executed) return "not executed; the next retry will be executed";
    return options.status != 0 ? "executed; retries will get this response"
                               : "executed; retries will not be executed";
}

// Searches the keys with an unknown outcome first, which needs no scan of a store. The other entries matter
// only with --force, or to explain why a key cannot be resolved.
Result<void> find_to_resolve(const KeysClient& client, const KeysOptions& options, FoundEntries& found) {
    std::vector<std::string> missing = options.keys;
    if (!options.force) {
        if (const auto searched = client.find_all(missing, "unknown", found); !searched) return searched;
        std::erase_if(missing, [&](const std::string& name) { return !found.matching(name).empty(); });
    }
    return client.find_all(missing, "", found);
}

// Looks up all keys before making any change, so that nothing is changed if one of them is ambiguous.
int resolve_entries(const KeysClient& client, const KeysOptions& options) {
    if (!options.body.empty() && options.keys.size() > 1)
        return failed("--body is the response to one request; specify only one key");

    FoundEntries found;
    if (const auto searched = find_to_resolve(client, options, found); !searched)
        return keys_failed(searched.error().message + "; nothing was changed");

    std::vector<std::pair<std::string, KeyEntry>> chosen;
    std::set<std::string> seen;
    bool ambiguous = false;
    int code = 0;
    for (const std::string& key : options.keys) {
        const std::vector<KeyEntry> matches = found.matching(key);
        if (matches.empty()) {
            code = report_no_entry(key);
        } else if (matches.size() > 1) {
            ambiguous = true;
            keys_failed(key + " matches several entries:");
            print_entries(stderr, /*json=*/false, matches);
        } else {
            const KeyEntry& entry = matches.front();
            const bool is_new = seen.insert(entry.value("store", "") + "/" + entry.value("id", "")).second;
            if (is_new) chosen.emplace_back(key, entry);
        }
    }
    if (ambiguous) return failed("nothing was changed; specify one entry by its ID, or add --store");

    for (const auto& [key, entry] : chosen) {
        if (const auto resolved = client.resolve(entry, options); !resolved) {
            code = keys_failed(key + ": " + resolved.error().message);
            continue;
        }
        std::printf("%s: %s\n", printable(std::string_view(key)).c_str(), effect_of(entry, options));
        std::fflush(stdout);
    }
    return code;
}

// Removes what `xargs` passes on from a file that a spreadsheet has saved: the byte order mark, the carriage
// returns, and the blank lines that they leave.
Result<void> clean_key_arguments(std::vector<std::string>& keys) {
    if (keys.empty()) return {};
    for (std::string& key : keys) {
        key = std::string(without_byte_order_mark(key));
        if (key.ends_with('\r')) key.pop_back();
    }
    std::erase(keys, "");
    if (keys.empty()) return Error{"the list of keys has only blank lines"};
    return {};
}

// Turns off allow_extra_args, with which CLI11 would read the key "[a,b]" as the two keys "a" and "b".
CLI::Option* add_key_argument(CLI::App& command, std::vector<std::string>& keys) {
    return command
        .add_option("key", keys,
                    "The idempotency key without quotes, or an entry's ID; put `--` before a key that begins "
                    "with a dash")
        ->required()
        ->allow_extra_args(false)
        ->check([](const std::string& key) {
            return has_utf16_mark(key) ? "the list is in UTF-16; save it as UTF-8" : "";
        })
        ->check(check_not_empty);
}

void add_selection_options(CLI::App& list, KeySelection& selection) {
    list.add_option("--state", selection["state"],
                    "List only keys in this state; unknown includes a stored 5xx that has blocked a retry")
        ->transform([](const std::string& text) { return text == "in-flight" ? "in_flight" : text; })
        ->check(CLI::IsMember({"unknown", "in_flight", "done"}));
    // The sidecar applies the filters. Checking them here too makes a typo a usage error.
    const auto add_filter = [&](const std::string& name, const char* description) {
        list.add_option("--" + name, selection[name], description)
            ->check(check_not_empty)
            ->check([name](const std::string& text) {
                return error_message(proxy::KeyFilter().set(name, text, {}));
            });
    };
    add_filter("route", "List only keys of this route");
    add_filter("service", "List only keys of this service");
    add_filter("method", "List only keys of requests with this method");
    add_filter("path", "List only keys for this path, such as /pay or /orders/{id}/refund");
    add_filter("status", "List only completed keys with this status, such as 500 or 5xx");
    add_filter("since", "List only keys of requests since this time, such as 2h or 2030-01-31T09:00:00Z");
    list.add_option("--value", selection["value"],
                    "List only keys for which idempotency.record has saved this value")
        ->check(check_not_empty);
}

void add_response_options(CLI::App& resolve, KeysOptions& options, CLI::Option* executed) {
    auto* status =
        resolve.add_option("--status", options.status, "Respond to retries with this status instead of 409")
            ->check(CLI::Range(200, 599))
            ->needs(executed);
    const auto read_body = [&options](const std::string& path) {
        Result<std::string> text = config::read_file(path == "-" ? "/dev/stdin" : path);
        if (!text) throw CLI::ValidationError("--body", path + " " + text.error().message);
        if (text->empty())
            throw CLI::ValidationError("--body",
                                       path + " is empty; for a response without a body, omit --body");
        options.body = std::move(*text);
    };
    resolve
        .add_option_function<std::string>(
            "--body", read_body,
            "Respond to retries with the JSON in this file (up to 64 KiB); - reads standard input")
        ->type_name("FILE")
        ->needs(status);
}

}  // namespace

void add_keys(CLI::App& app, int& code) {
    auto* keys =
        app.add_subcommand("keys", "List idempotency keys, and resolve those with an unknown outcome");
    keys->require_subcommand(1);
    const auto options = std::make_shared<KeysOptions>();
    const auto add = [&](const char* name, const char* description,
                         int (*run)(const KeysClient&, const KeysOptions&)) {
        auto* command = keys->add_subcommand(name, description);
        add_admin_options(*command, options->target);
        command->add_option("--store", options->store, "Use only this key store");
        command
            ->add_option("--timeout", options->timeout, "Wait at most this long for a response (default 60s)")
            ->check([](const std::string& text) { return error_message(parse_duration(text)); });
        command->callback([options, run, &code] {
            const Result<void> cleaned = clean_key_arguments(options->keys);
            const auto client = cleaned ? KeysClient::connect(*options) : cleaned.error();
            code = client ? run(*client, *options) : keys_failed(client.error().message);
        });
        return command;
    };

    auto* list = add("list", "List the idempotency keys in all key stores", list_entries);
    add_selection_options(*list, options->selection);
    list->add_flag("--json", options->json, "Print a JSON array");

    auto* show = add("show", "Show the entries for an idempotency key", show_entries);
    add_key_argument(*show, options->keys)->expected(1);
    show->add_flag("--response", options->response, "Also print the stored response; the sidecar logs this");
    show->add_flag("--json", options->json, "Print a JSON array");

    auto* resolve =
        add("resolve", "Record whether requests with an unknown outcome took effect", resolve_entries);
    auto* key_list = add_key_argument(*resolve, options->keys);
    // Accept any number of keys. With allow_extra_args off, CLI11 stops collecting an option's words once it
    // has the minimum number. So set the minimum as high as the maximum. take_all() then keeps CLI11 from
    // rejecting a command line that has fewer words than that minimum.
    key_list->expected(key_list->get_expected_max(), key_list->get_expected_max())->take_all();
    auto* outcome = resolve->add_option_group("outcome", "What your service's records show");
    auto* executed = outcome
                         ->add_flag("--executed", options->executed,
                                    "The request took effect: retries will not be executed")
                         ->disable_flag_override();
    auto* not_executed = outcome
                             ->add_flag("--not-executed", options->not_executed,
                                        "The request had no effect: the next retry will be executed")
                             ->disable_flag_override();
    outcome->require_option(1);
    add_response_options(*resolve, *options, executed);
    resolve
        ->add_flag("--force", options->force,
                   "Also release completed keys, and delete their stored responses")
        ->disable_flag_override()
        ->needs(not_executed);

    add_keys_trial(*keys, code);
}

}  // namespace outrider::cli
