// Combines lambdas into one visitor:
// std::visit(Overloaded{[](const A&) { … }, [](const B&) { … }}, variant).
#pragma once

namespace outrider {

template <typename... F>
struct Overloaded : F... {
    using F::operator()...;
};
template <typename... F>
Overloaded(F...) -> Overloaded<F...>;

}  // namespace outrider
