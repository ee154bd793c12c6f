// Tells a balancer which endpoints it may choose now.
//
// A Usable is a view of a bitmap or a predicate, and never allocates. The bitmap or predicate must outlive
// the view, so pass a Usable as an argument and do not store it. The common case, in which all endpoints are
// usable, costs one comparison and no indirect call.
//
// This code is pure: it reads no clock and touches no socket.
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <type_traits>

namespace outrider::filters {

class Usable {
  public:
    // Every endpoint may be chosen.
    static Usable all() { return Usable(nullptr, nullptr); }

    // Endpoint i may be chosen if bit i % 64 of words[i / 64] is set. `words` must have a bit
    // for each endpoint.
    static Usable bitmap(const std::uint64_t* words) {
        return Usable(
            [](const void* context, std::size_t i) {
                return (static_cast<const std::uint64_t*>(context)[i / 64] >> (i % 64) & 1) != 0;
            },
            words);
    }

    // Endpoint i may be chosen when predicate(i) is true.
    template <typename F>
        requires(!std::is_same_v<std::remove_cvref_t<F>, Usable> &&
                 std::is_invocable_r_v<bool, const F&, std::size_t>)
    Usable(const F& predicate)  // NOLINT(google-explicit-constructor): a view, like string_view
        : test_([](const void* context, std::size_t i) -> bool {
              return (*static_cast<const F*>(context))(i);
          }),
          context_(std::addressof(predicate)) {}

    // Returns whether the endpoint with index i may be chosen.
    bool operator()(std::size_t i) const { return test_ == nullptr || test_(context_, i); }

  private:
    using Test = bool (*)(const void* context, std::size_t i);
    Usable(Test test, const void* context) : test_(test), context_(context) {}

    Test test_;
    const void* context_;
};

}  // namespace outrider::filters
