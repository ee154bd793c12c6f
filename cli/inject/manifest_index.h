// Finds the objects of an input that may concern a workload, without a scan of the whole input. The results
// are in the order of the input. They are candidates: the caller still checks a selector or a reference.
//
// An object is "beside" another one if both may be in the same namespace. An object without a namespace may
// be applied to any.
#pragma once

#include <cstddef>
#include <map>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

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
};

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
    // namespace of `object`. For NetworkPolicies, `ports` lists the numbers and names of the ports that
    // matter.
    std::vector<Manifest*> selecting(const Json& object, std::string_view kind, const Json& labels,
                                     const Json& ports = {}) const;

  private:
    // An object is filed under several terms, such as its name, or a label that its selector requires.
    using Key = std::pair<std::string, std::string>;  // kind and term
    using ByNamespace = std::map<std::string, std::vector<std::size_t>>;

    std::vector<Manifest*> find(const Json& object, std::string_view kind,
                                const std::vector<std::string>& terms) const;

    std::vector<Manifest>& all_;
    std::map<Key, ByNamespace> positions_;
};

}  // namespace outrider::cli
