#include "cli/inject/manifest_index.h"

#include <algorithm>

namespace outrider::cli {
namespace {

constexpr const char* kAnyKind = "";
constexpr const char* kEveryObjectTerm = "object";
constexpr const char* kEgressPeerKind = "egress peer";
constexpr const char* kAnyLabelsTerm = "any labels";

std::string name_term(std::string_view name) {
    return "name " + std::string(name);
}

std::string reference_term(std::string_view name) {
    return "reference " + std::string(name);
}

std::vector<std::string> label_terms(const Json& labels) {
    std::vector<std::string> terms;
    if (!labels.is_object()) return terms;
    for (auto label = labels.begin(); label != labels.end(); ++label) {
        if (label->is_string())
            terms.push_back("label " + std::string(label.key().c_str()) + "=" + text_of(*label));
    }
    return terms;
}

std::string port_term(const Json& port) {
    return "port " + (port.is_string() ? text_of(port) : std::to_string(number_of(port)));
}

std::string ranges_term(const Json& rule) {
    return "ports " + at(rule, "ports").dump(-1, ' ', /*ensure_ascii=*/false, Json::error_handler_t::replace);
}

bool is_range(const Json& entry) {
    const Json& port = at(entry, "port");
    return !port.is_string() && (!port.is_number_integer() || entry.contains("endPort"));
}

// One way in which an object applies to pods or Services.
struct IndexedSelector {
    std::string kind;
    std::size_t position = 0;
    std::string space;                        // "" for all namespaces
    std::vector<std::string> required_terms;  // labels, or ports
};

// Returns the sets of labels of which a selected pod has at least one whole set.
std::vector<std::vector<std::string>> label_choices(const Json& selector) {
    const std::vector<std::string> labels = label_terms(at(selector, "matchLabels"));
    std::vector<std::vector<std::string>> choices;
    for (const Json& expression : items_of(at(selector, "matchExpressions"))) {
        const Json& values = items_of(at(expression, "values"));
        if (at(expression, "operator") != "In" || !std::ranges::all_of(values, &Json::is_string)) continue;
        for (const Json& value : values) {
            choices.push_back(label_terms({{text_of(at(expression, "key")), value}}));
            // One of the labels is enough, and copying all for each value would take quadratic time.
            if (!labels.empty()) choices.back().push_back(labels.front());
        }
        return choices;
    }
    return {labels};
}

// Without labels, such as in the usual rule for DNS, an egress peer concerns only the pods that use one of
// the rule's ports.
std::vector<std::vector<std::string>> egress_choices(const Json& rule, const Json& peer) {
    const bool is_block = !at(peer, "ipBlock").is_null();
    if (is_block && !may_contain_pods(peer)) return {};
    std::vector<std::vector<std::string>> choices = label_choices(at(peer, "podSelector"));
    if (!is_block && (choices.empty() || !choices.front().empty())) return choices;

    const Json& ports = items_of(at(rule, "ports"));
    if (std::ranges::any_of(ports, is_range)) return {{ranges_term(rule)}};
    choices.clear();
    for (const Json& entry : ports)
        choices.push_back({port_term(at(entry, "port"))});
    return choices;
}

void add_selectors(const Json& object, std::size_t position, std::vector<IndexedSelector>& selectors) {
    const std::string kind = text_of(at(object, "kind"));
    const Json& spec = at(object, "spec");
    if (kind == "Service" && !at(spec, "selector").empty())
        selectors.push_back({kind, position, namespace_of(object), label_terms(at(spec, "selector"))});
    if (kind == "PodMonitor" || kind == "ServiceMonitor") {
        selectors.push_back({kind, position, spec.contains("namespaceSelector") ? "" : namespace_of(object),
                             label_terms(at(spec, "selector", "matchLabels"))});
    }
    if (kind != "NetworkPolicy") return;
    for (std::vector<std::string>& labels : label_choices(at(spec, "podSelector")))
        selectors.push_back({kind, position, namespace_of(object), std::move(labels)});
}

const Json& peers_of(const Json& rule) {
    static const Json everybody = Json::array({{{"namespaceSelector", Json::object()}}});
    return at(rule, "to").empty() ? everybody : items_of(at(rule, "to"));
}

}  // namespace

std::string namespace_of(const Json& object) {
    return text_of(at(object, "metadata", "namespace"));
}

std::string name_of(const Json& object) {
    return text_of(at(object, "metadata", "name"));
}

bool may_contain_pods(const Json& peer) {
    const std::string block = text_of(at(peer, "ipBlock", "cidr"));
    const auto prefixes = {"0.", "10.", "100.", "172.", "192.168.", "::", "fc", "fd"};
    return at(peer, "ipBlock", "except").empty() && !block.ends_with("/32") &&
           std::ranges::any_of(prefixes, [&](const char* prefix) { return block.starts_with(prefix); });
}

ManifestIndex::ManifestIndex(std::vector<Manifest>& all) : all_(all) {
    std::vector<IndexedSelector> selectors;
    for (std::size_t i = 0; i < all.size(); ++i) {
        const Json& object = *all[i].given;
        const std::string kind = text_of(at(object, "kind"));
        const std::string space = namespace_of(object);
        positions_[{kAnyKind, kEveryObjectTerm}][space].push_back(i);
        if (kind.empty()) continue;

        positions_[{kind, kEveryObjectTerm}][space].push_back(i);
        positions_[{kind, name_term(name_of(object))}][space].push_back(i);
        for (const char* key : {"scaleTargetRef", "workloadRef"}) {
            if (const Json& name = at(object, "spec", key, "name"); name.is_string())
                positions_[{kind, reference_term(text_of(name))}][space].push_back(i);
        }
        add_selectors(object, i, selectors);
        if (kind != "NetworkPolicy") continue;
        for (const Json& rule : items_of(at(object, "spec", "egress"))) {
            // A rule without ports needs no change, because it admits the sidecar too.
            if (at(rule, "ports").empty()) continue;
            for (const Json& peer : peers_of(rule))
                egress_peers_.push_back({i, &rule, &peer});
        }
    }

    for (std::size_t i = 0; i < egress_peers_.size(); ++i) {
        const auto [policy, rule, peer] = egress_peers_[i];
        const bool crosses = peer->contains("ipBlock") || peer->contains("namespaceSelector");
        for (std::vector<std::string>& terms : egress_choices(*rule, *peer)) {
            if (terms.front().starts_with("ports ")) rules_with_ranges_.emplace(terms.front(), rule);
            selectors.push_back(
                {kEgressPeerKind, i, crosses ? "" : namespace_of(*all[policy].given), std::move(terms)});
        }
    }

    // A selector is filed under its rarest label, because many may share one such as `env: prod`.
    std::map<std::string, std::size_t> uses;
    for (const IndexedSelector& selector : selectors) {
        for (const std::string& label : selector.required_terms)
            ++uses[label];
    }
    for (const IndexedSelector& selector : selectors) {
        const std::vector<std::string>& labels = selector.required_terms;
        const auto rarest =
            std::ranges::min_element(labels, {}, [&](const std::string& label) { return uses[label]; });
        const std::string term = rarest != labels.end() ? *rarest : kAnyLabelsTerm;
        positions_[{selector.kind, term}][selector.space].push_back(selector.position);
    }
}

Json& ManifestIndex::add(Json object) {
    positions_[{kAnyKind, kEveryObjectTerm}][namespace_of(object)].push_back(all_.size());
    all_.push_back({.given = nullptr, .wanted = std::move(object)});
    return all_.back().wanted;
}

std::vector<Manifest*> ManifestIndex::all_beside(const Json& object) const {
    return find(object, kAnyKind, {kEveryObjectTerm});
}

std::vector<Manifest*> ManifestIndex::beside(const Json& object, std::string_view kind) const {
    return find(object, kind, {kEveryObjectTerm});
}

std::vector<Manifest*> ManifestIndex::named(const Json& object, std::string_view kind,
                                            std::string_view name) const {
    return find(object, kind, {name_term(name)});
}

std::vector<Manifest*> ManifestIndex::referring_to(const Json& object, std::string_view kind,
                                                   std::string_view name) const {
    return find(object, kind, {reference_term(name)});
}

std::vector<Manifest*> ManifestIndex::selecting(const Json& object, std::string_view kind,
                                                const Json& labels) const {
    std::vector<std::string> terms = label_terms(labels);
    terms.emplace_back(kAnyLabelsTerm);
    return find(object, kind, terms);
}

std::vector<EgressPeer> ManifestIndex::egress_to(const Json& object, const Json& labels, const Json& ports,
                                                 FunctionRef<bool(const Json& rule)> matters) const {
    std::vector<std::string> terms = label_terms(labels);
    for (const Json& port : items_of(ports))
        terms.push_back(port_term(port));
    const auto [ranges, is_new] = ranges_that_matter_.try_emplace(ports);
    if (is_new) {
        for (const auto& [term, rule] : rules_with_ranges_) {
            if (matters(*rule)) ranges->second.push_back(term);
        }
    }
    terms.insert(terms.end(), ranges->second.begin(), ranges->second.end());

    std::vector<EgressPeer> found;
    for (const std::size_t position : positions_of(object, kEgressPeerKind, terms)) {
        const FiledPeer& filed = egress_peers_[position];
        found.push_back({&all_[filed.policy], filed.rule, filed.peer});
    }
    return found;
}

std::vector<Manifest*> ManifestIndex::find(const Json& object, std::string_view kind,
                                           const std::vector<std::string>& terms) const {
    std::vector<Manifest*> found;
    for (const std::size_t position : positions_of(object, kind, terms))
        found.push_back(&all_[position]);
    return found;
}

std::vector<std::size_t> ManifestIndex::positions_of(const Json& object, std::string_view kind,
                                                     const std::vector<std::string>& terms) const {
    const std::string own = namespace_of(object);
    std::vector<std::size_t> found;
    const auto collect = [&](const ByNamespace::value_type& space) {
        found.insert(found.end(), space.second.begin(), space.second.end());
    };
    for (const std::string& term : terms) {
        const auto filed = positions_.find({std::string(kind), term});
        if (filed == positions_.end()) continue;
        if (own.empty()) {
            std::ranges::for_each(filed->second, collect);
            continue;
        }
        for (const std::string& name : {own, std::string()}) {
            if (const auto space = filed->second.find(name); space != filed->second.end()) collect(*space);
        }
    }
    std::ranges::sort(found);
    found.erase(std::unique(found.begin(), found.end()), found.end());
    return found;
}

}  // namespace outrider::cli
