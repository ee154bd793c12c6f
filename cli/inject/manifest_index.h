// Finds the objects of an input that may concern a workload, without a scan of the whole input. The results
// are in the order of the input. They are candidates: the caller still checks a selector or a reference.
//
// An object is "beside" another one if both may be in the same namespace. An object without a namespace may
// be applied to any.
#pragma once

#include <cstddef>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/function_ref.h"
#include "cli/inject/value.h"

namespace outrider::cli {

// One Kubernetes object, before and after the injection. Decisions read `given`, and changes go into
// `wanted`, so the order of the objects does not matter.
struct Manifest {
    // Points into the parsed input. It is null for an object that inject adds.
    const Json* given;
    Json wanted;
    // The byte of the input at which the object's document begins.
    std::size_t offset = 0;

    // For a NetworkPolicy, this has the egress rules in `wanted` as JSON with sorted keys, once one was
    // added.
    std::set<std::string> egress_texts{};

    // For a NetworkPolicy, these remember whether its egress rules let a sidecar make its own calls.
    std::optional<bool> admits_api_server{};
    std::optional<bool> admits_key_store{};
};

// One destination of a NetworkPolicy's egress rule. A rule without `to` has a peer for all namespaces.
struct EgressPeer {
    Manifest* policy;
    const Json* rule;
    const Json* peer;
};

// Returns whether a peer's ipBlock may cover the private addresses of pods. A block with an `except` list is
// assumed not to, because it usually stands for the internet.
bool may_contain_pods(const Json& peer);

// These return "" if the field is missing from the object's metadata.
std::string name_of(const Json& object);
std::string namespace_of(const Json& object);

// The pointers that the functions return are valid until the next add().
class ManifestIndex {
  public:
    // `all` must outlive the index, and may grow only through add().
    explicit ManifestIndex(std::vector<Manifest>& all);

    Manifest& operator[](std::size_t position) const { return all_[position]; }

    // Appends an object to the output. Only all_beside() finds it.
    Json& add(Json object);

    std::vector<Manifest*> all_beside(const Json& object) const;

    // These three find the input's objects of a kind that are beside `object`: all of them, those with a
    // name, and those whose scaleTargetRef or workloadRef has that name.
    std::vector<Manifest*> beside(const Json& object, std::string_view kind) const;
    std::vector<Manifest*> named(const Json& object, std::string_view kind, std::string_view name) const;
    std::vector<Manifest*> referring_to(const Json& object, std::string_view kind,
                                        std::string_view name) const;

    // Finds the Services, monitors or NetworkPolicies that may apply to something with these labels in the
    // namespace of `object`.
    std::vector<Manifest*> selecting(const Json& object, std::string_view kind, const Json& labels) const;

    // Finds the egress peers that may lead to such a pod. A peer that names no label is found only if its
    // rule lists one of the numbers or names in `ports`, or has a range of ports and `matters`, whose
    // result may depend only on the rule and on `ports`.
    std::vector<EgressPeer> egress_to(const Json& object, const Json& labels, const Json& ports,
                                      FunctionRef<bool(const Json& rule)> matters) const;

  private:
    // An object is filed under several terms, such as its name, or a label that its selector requires.
    using Key = std::pair<std::string, std::string>;  // kind and term
    using ByNamespace = std::map<std::string, std::vector<std::size_t>>;

    std::vector<std::size_t> positions_of(const Json& object, std::string_view kind,
                                          const std::vector<std::string>& terms) const;
    std::vector<Manifest*> find(const Json& object, std::string_view kind,
                                const std::vector<std::string>& terms) const;

    std::vector<Manifest>& all_;
    std::map<Key, ByNamespace> positions_;

    // positions_ files these like objects of a kind of their own.
    struct FiledPeer {
        std::size_t policy;
        const Json* rule;
        const Json* peer;
    };
    std::vector<FiledPeer> egress_peers_;

    // Has one rule for each distinct list of ports with a range, by that list's term.
    std::map<std::string, const Json*> rules_with_ranges_;

    // Remembers the terms of those rules that matter, for each value of `ports`.
    mutable std::map<Json, std::vector<std::string>> ranges_that_matter_;
};

}  // namespace outrider::cli
