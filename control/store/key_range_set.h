// A union of ranges of keys. Adding a range and looking up a key take logarithmic time, because a nested
// transaction can hold tens of thousands of deletions. The set keeps views of its arguments.
#pragma once

#include <map>
#include <optional>
#include <set>
#include <string_view>

namespace outrider::store {

class KeyRangeSet {
  public:
    void add_key(std::string_view key) { keys_.insert(key); }

    // Adds the keys from `begin` up to, but not including, `end`.
    void add_interval(std::string_view begin, std::string_view end);

    // Adds every key from `begin` on.
    void add_from(std::string_view begin);

    void add_all(const KeyRangeSet& other);

    bool contains(std::string_view key) const;

  private:
    std::set<std::string_view> keys_;

    // Maps the beginning of each interval to its end. The intervals do not overlap.
    std::map<std::string_view, std::string_view> intervals_;

    std::optional<std::string_view> from_;
};

}  // namespace outrider::store
