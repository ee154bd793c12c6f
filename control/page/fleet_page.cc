#include "control/page/fleet_page.h"

#include <algorithm>
#include <map>
#include <span>

#include <fmt/format.h>

#include "base/bytes.h"
#include "base/hex.h"
#include "base/printable.h"
#include "base/rfc3339.h"
#include "base/units.h"
#include "control/rollout/canary_analysis.h"

namespace outrider::page {

namespace {

using rollout::Fleet;
using Severity = Fleet::Severity;

// At most this many unhealthy services are expanded when the page opens.
constexpr std::size_t kServicesOpenMax = 5;
// The number of sidecars shown for each service. The remaining rows are collapsed.
constexpr std::size_t kRowsOpenMax = 5;
// A list within one line or cell shows at most this many items.
constexpr std::size_t kItemsMax = 5;
constexpr std::size_t kShownBytesMax = 500;
constexpr std::size_t kStateBytesMax = 120;
// Collapsed rows have their own size budget, so that one large service cannot crowd out the other services.
constexpr std::size_t kFoldedBytesMax = std::size_t{1} << 20;
// Once the page is this large, each further service gets one line and no table.
constexpr std::size_t kTablesBytesMax = std::size_t{2} << 20;
// Once the page is this large, it only counts the remaining services.
constexpr std::size_t kLinesBytesMax = kFleetPageBytesMax - kFoldedBytesMax;

// Makes untrusted text safe for HTML, and shortens it.
std::string html_text(std::string_view text) {
    return escaped(printable_text(text, kShownBytesMax));
}

// The result may contain HTML elements, so it must not be used in an attribute.
std::string short_message(std::string_view text, std::size_t bytes_max = kShownBytesMax) {
    return message_html(printable_text(text, bytes_max));
}

// Unlike count_of(), this writes thousands with commas, as the other numbers on the page are.
std::string plural(std::size_t number, std::string_view noun) {
    return fmt::format("{} {}{}", with_commas(number), noun, number == 1 ? "" : "s");
}

// Returns a list such as "a, b and 7 more". `total` may exceed the number of `names`.
std::string abbreviated_list(const std::vector<std::string>& names, std::size_t total) {
    const std::size_t listed = std::min(names.size(), kItemsMax);
    std::string out;
    for (std::size_t i = 0; i < listed; ++i)
        out += (i == 0 ? "" : ", ") + html_text(names[i]);
    return total > listed ? out + " and " + with_commas(total - listed) + " more" : out;
}

const char* css_class_of(Severity severity) {
    if (severity == Severity::kFailing) return "bad";
    return severity == Severity::kWarning ? "warn" : "good";
}

// Returns the query of a link to `service`, escaped for HTML. The link keeps the request's ?prefix=.
std::string query_of(const FleetContext& context, std::string_view service) {
    std::string out;
    for (const auto& [name, value] :
         {std::pair<const char*, std::string_view>{"prefix", context.prefix}, {"service", service}}) {
        if (value.empty()) continue;
        out += fmt::format("{}{}=", out.empty() ? "?" : "&amp;", name);
        out += percent_encoded(value.substr(0, kShownBytesMax));
    }
    return out;
}

// ---- one service ----

std::string version_name(const Fleet::Sidecar& sidecar) {
    if (sidecar.no_version) return "none";
    return sidecar.version == 0 ? "local file" : std::to_string(sidecar.version);
}

std::string sidecar_row(const Fleet::Sidecar& sidecar) {
    std::string problems;
    for (const rollout::Health::Alert& problem : sidecar.problems)
        problems += fmt::format(R"(<li class="{}">{}</li>)", problem.failing ? "bad" : "warn",
                                short_message(problem.what));

    const char* const unready = sidecar.draining ? "draining" : "not ready";
    const bool known = sidecar.application != rollout::Health::Application::kUnknown;
    return fmt::format(
        R"(<tr><td>{}<small>{}</small><td><span class="dot {}">{}</span><small>{}{}</small>)"
        R"(<td data-label="version">{}{}<small>{}{}</small><td data-label="leads">{}<td>{}</tr>)",
        html_text(sidecar.name), html_text(sidecar.address),
        sidecar.ready ? "good" : css_class_of(sidecar.severity), sidecar.ready ? "ready" : unready,
        known ? "service " : "", known ? name_of(sidecar.application) : "", version_name(sidecar),
        sidecar.canary ? ", canary" : "", sidecar.outrider.empty() ? "" : "outrider ",
        html_text(sidecar.outrider), abbreviated_list(sidecar.leads, sidecar.leads.size()),
        problems.empty() ? "" : "<ul>" + problems + "</ul>");
}

std::string sidecars_table(const std::string& rows) {
    return R"(<table class="list sidecars"><thead><tr><th>Sidecar<th>State<th>Version<th>Leads<th>Problems)"
           "</thead><tbody>" +
           rows + "</tbody></table>";
}

// Counts the sidecars that have the same problem, because one cause often affects hundreds of them.
struct SharedProblem {
    const rollout::Health::Alert* first = nullptr;
    std::size_t sidecars = 0;
};

std::vector<SharedProblem> shared_problems(const Fleet::Service& service) {
    std::vector<SharedProblem> out;
    std::map<std::pair<std::string_view, bool>, std::size_t> positions;
    for (const Fleet::Sidecar& sidecar : service.sidecars) {
        for (const rollout::Health::Alert& problem : sidecar.problems) {
            const auto [at, added] = positions.try_emplace({problem.id, problem.failing}, out.size());
            if (added) out.push_back({&problem});
            ++out[at->second].sidecars;
        }
    }
    std::ranges::stable_sort(out, std::greater(),
                             [](const SharedProblem& p) { return std::pair(p.first->failing, p.sidecars); });
    return out;
}

std::string service_state(const Fleet::Service& service, const std::vector<SharedProblem>& problems) {
    const bool failing_problem = !problems.empty() && problems.front().first->failing;
    if (service.severity == Severity::kFailing && !failing_problem) return "No sidecar is ready";
    if (!problems.empty()) return short_message(problems.front().first->what, kStateBytesMax);
    if (!service.left_behind.empty()) return plural(service.left_behind.size(), "sidecar") + " left behind";
    if (service.vanished_count != 0) return plural(service.vanished_count, "sidecar") + " vanished";
    if (!service.rollout.empty()) return "rollout in progress";
    return service.sidecars.empty() ? "no sidecars" : "healthy";
}

std::string service_notes(const Fleet::Service& service, const std::vector<SharedProblem>& problems) {
    std::string out;
    if (!service.rollout.empty()) out += "<p>" + short_message(service.rollout) + "</p>";

    std::vector<std::string> names;
    for (const Fleet::Vanished& gone : service.vanished)
        names.push_back(gone.address.empty() ? gone.name : gone.name + " (" + gone.address + ")");
    if (!names.empty()) {
        out += R"(<p><span class="warn">Vanished within the last hour without draining:</span> )" +
               abbreviated_list(names, service.vanished_count) + "</p>";
    }
    if (!service.left_behind.empty()) {
        out += R"(<p><span class="warn">Alive in gossip, but without the current config version:</span> )" +
               abbreviated_list(service.left_behind, service.left_behind.size()) + "</p>";
    }

    if (service.sidecars.size() <= kRowsOpenMax) return out;
    // The following lines summarize the problems that the collapsed rows would hide.
    for (const SharedProblem& problem : std::span(problems).first(std::min(problems.size(), kItemsMax))) {
        out +=
            fmt::format(R"(<p><span class="{}">{}:</span> {}</p>)", problem.first->failing ? "bad" : "warn",
                        plural(problem.sidecars, "sidecar"), short_message(problem.first->what));
    }

    names.clear();
    for (const Fleet::Sidecar& sidecar : service.sidecars) {
        for (const std::string& group : sidecar.leads)
            names.push_back(sidecar.name + " leads " + group);
    }
    return names.empty() ? out : out + "<p>" + abbreviated_list(names, names.size()) + "</p>";
}

class ServiceList {
  public:
    explicit ServiceList(const FleetContext& context) : context_(context) {}

    std::string render(std::span<const Fleet::Service> services) && {
        out_ =
            R"(<h2>Services</h2><div class="card"><div class="row" aria-hidden="true"><span>Worst first</span>)"
            "<span>State</span><span>Ready</span><span>Version</span></div>";
        std::size_t listed = 0;
        for (; listed < services.size() && out_.size() < kLinesBytesMax; ++listed) {
            const bool unwell = services[listed].severity != Severity::kHealthy;
            add(services[listed], services.size() == 1 || (unwell && listed < kServicesOpenMax));
        }
        out_ += "</div>";
        if (listed < services.size())
            out_ += omission_note(plural(services.size() - listed, "more service"), "");
        return std::move(out_);
    }

  private:
    void add(const Fleet::Service& service, bool open) {
        const std::vector<SharedProblem> problems = shared_problems(service);
        // When the severity changes, the page's script expands the element even if the user has collapsed it.
        out_ += fmt::format(
            R"(<details id="service:{1}" data-severity="{0}"{2}>)"
            R"(<summary><span>{1}</span><span class="dot {3}">{4}</span>)"
            R"(<span class="wide">{5} of {6}</span><span class="wide">{7}</span></summary><div class="inside">)",
            name_of(service.severity), html_text(service.name), open ? " open" : "",
            service.sidecars.empty() && service.severity == Severity::kHealthy
                ? "soft"
                : css_class_of(service.severity),
            service_state(service, problems), with_commas(service.ready),
            with_commas(service.sidecars.size()),
            service.version == 0 ? "local files" : std::to_string(service.version));

        std::span<const Fleet::Sidecar> rest = service.sidecars;
        if (out_.size() < kTablesBytesMax) {
            out_ += service_notes(service, problems);
            add_tables(rest);
        }
        if (!rest.empty()) out_ += omission_note(plural(rest.size(), "more sidecar"), service.name);
        out_ += "</div></details>\n";
    }

    // Adds a table of the first sidecars, and a collapsed table of further ones. On return, `rest` holds the
    // sidecars that did not fit.
    void add_tables(std::span<const Fleet::Sidecar>& rest) {
        std::string rows;
        for (std::size_t i = 0; i < kRowsOpenMax && !rest.empty(); ++i) {
            rows += sidecar_row(rest.front());
            rest = rest.subspan(1);
        }
        if (!rows.empty()) out_ += sidecars_table(rows);

        rows.clear();
        std::size_t folded = 0;
        while (folded_bytes_ + rows.size() < kFoldedBytesMax && !rest.empty()) {
            rows += sidecar_row(rest.front());
            rest = rest.subspan(1);
            ++folded;
        }
        folded_bytes_ += rows.size();
        if (folded != 0)
            out_ += "<details><summary>Show " + plural(folded, "more sidecar") + "</summary>" +
                    sidecars_table(rows) + "</details>";
    }

    std::string omission_note(const std::string& what, std::string_view service) const {
        if (service.empty() || !context_.service.empty())
            return R"(<p class="note">Not shown: )" + what +
                   ". <code>outrider ctl fleet</code> lists them all.</p>";
        return fmt::format(R"(<p class="note"><a href="/fleet{}">{}</a></p>)", query_of(context_, service),
                           what);
    }

    const FleetContext& context_;
    std::string out_;
    std::size_t folded_bytes_ = 0;
};

// ---- the top of the page ----

std::string node_alerts(const FleetContext& context) {
    std::string out;
    const auto add = [&](bool failing, const std::string& what, std::string_view action) {
        out +=
            fmt::format(R"(<li class="{}"><b>{}</b><p>{}</p></li>)", failing ? "failing" : "", what, action);
    };

    if (context.leader.empty()) {
        add(/*failing=*/true, "This node sees no control-plane leader",
            "The services below are shown in their last known state. Open this page on another node, or "
            "start the nodes that are down.");
    } else if (!context.obstacle.empty()) {
        add(/*failing=*/false, "This node is not ready: " + short_message(context.obstacle),
            "The services below may be out of date. Open this page on another node.");
    }
    if (!context.silent_voters.empty()) {
        add(/*failing=*/false,
            "No connection to these control-plane voters: " +
                abbreviated_list(context.silent_voters, context.silent_voters.size()),
            "The control plane stops working without a majority of its voters. Start these nodes, or check "
            "the network.");
    }
    if (context.incomplete) {
        add(/*failing=*/false, "The control plane has more or larger reports than this page can read",
            "Sidecars or their reports are missing below. Run <code>outrider ctl fleet SERVICE</code>.");
    }
    return out.empty() ? out : R"(<ul class="alerts">)" + out + "</ul>";
}

// Returns the CSS class and the text of the page's heading.
std::pair<const char*, std::string> headline(const Fleet& fleet, const FleetContext& context,
                                             bool node_alerts) {
    const auto count = [&](Severity severity) {
        return static_cast<std::size_t>(
            std::ranges::count(fleet.services, severity, &Fleet::Service::severity));
    };
    if (context.leader.empty()) return {"bad", "The state of the fleet is unknown"};
    if (const std::size_t n = count(Severity::kFailing); n != 0)
        return {"bad", plural(n, "service") + (n == 1 ? " is failing" : " are failing")};
    if (const std::size_t n = count(Severity::kWarning); n != 0)
        return {"warn", plural(n, "service") + (n == 1 ? " has a problem" : " have problems")};
    if (fleet.services.empty() && !context.service.empty() && !node_alerts)
        return {"warn", "There is no such service"};
    if (node_alerts) return {"warn", "The control plane has a problem"};
    if (std::ranges::all_of(fleet.services, [](const Fleet::Service& s) { return s.sidecars.empty(); }))
        return {"warn",
                context.service.empty() ? "No sidecar is registered" : "This service has no sidecars"};
    return {"good", context.service.empty() ? "All is well" : "This service is healthy"};
}

std::string totals(const Fleet& fleet, const FleetContext& context) {
    const std::string time = fmt::format(R"(As of <time datetime="{0}">{0}</time>.)", rfc3339(context.now));
    if (fleet.services.empty() && !context.service.empty()) {
        return fmt::format(
            R"(No service is named <code>{}</code>. See <a href="/fleet{}">all services</a>. {})",
            html_text(context.service), query_of(context, ""), time);
    }
    if (fleet.services.empty())
        return "Sidecars need [control] and node.service. If their control.prefix is not in this node's "
               "control.prefixes, add ?prefix= to the URL. " +
               time;

    std::size_t sidecars = 0;
    std::size_t ready = 0;
    std::size_t vanished = 0;
    for (const Fleet::Service& service : fleet.services) {
        sidecars += service.sidecars.size();
        ready += service.ready;
        vanished += service.vanished_count;
    }
    return fmt::format("{}, {} of {} ready{}. {}", plural(fleet.services.size(), "service"),
                       with_commas(ready), plural(sidecars, "sidecar"),
                       vanished == 0 ? "" : ", " + with_commas(vanished) + " vanished", time);
}

}  // namespace

Document fleet_page(const Fleet& fleet, const FleetContext& context, std::string_view nonce) {
    const std::string alerts = node_alerts(context);
    const auto [css_class, title] = headline(fleet, context, !alerts.empty());
    const std::string body = fmt::format(
        R"(<main id="page" class="fleet"><section id="now"><header><b>Fleet</b>)"
        R"(<span>control-plane node {}</span>)"
        R"(<span>{}</span><span>outrider {}</span><span class="live dot good">live</span></header>)"
        R"(<div role="status"><h1 class="{}">{}</h1></div><p class="totals">{}</p>{}</section>)"
        "\n"
        R"(<section id="services">{}</section></main>)"
        "\n"
        R"(<footer><a href="/fleet{}">all services</a><a href="/fleet.json{}">this page as JSON</a>)"
        R"(<a href="/metrics">metrics</a></footer>)",
        html_text(context.node), context.leader.empty() ? "no leader" : "leader " + html_text(context.leader),
        html_text(context.outrider), css_class, title, totals(fleet, context), alerts,
        fleet.services.empty() ? "" : ServiceList(context).render(fleet.services), query_of(context, ""),
        query_of(context, context.service));
    return make_document(title + " · fleet", body, kFleetScript, nonce);
}

Fleet fleet_of_prefixes(const std::vector<std::string>& prefixes, const rollout::TxnResult& keys,
                        const std::string& service) {
    Fleet out{keys.revision, {}};
    for (const std::string& prefix : prefixes) {
        for (Fleet::Service& one : rollout::fleet_of(prefix, keys).services) {
            if (prefixes.size() > 1) one.name.insert(0, prefix);
            if (service.empty() || one.name == service) out.services.push_back(std::move(one));
        }
    }
    std::ranges::stable_sort(out.services, {}, &Fleet::Service::severity);
    return out;
}

}  // namespace outrider::page
