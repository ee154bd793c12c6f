#include "control/swim/ring.h"

#include <algorithm>

#include "base/random.h"

namespace outrider::swim {

Ring::Ring() {
    arcs_.fill(std::make_shared<Arc>());
}

std::size_t Ring::index_in_arc(Id id) const {
    const Arc& arc = *arcs_[arc_of(id)];
    const auto after =
        std::partition_point(arc.begin(), arc.end(), [&](const Member& m) { return m.id < id; });
    return static_cast<std::size_t>(after - arc.begin());
}

const Member* Ring::find(Id id) const {
    const Arc& arc = *arcs_[arc_of(id)];
    const std::size_t index = index_in_arc(id);
    return index < arc.size() && arc[index].id == id ? &arc[index] : nullptr;
}

std::size_t Ring::index_of(Id id) const {
    std::size_t index = index_in_arc(id);
    for (std::size_t i = 0; i < arc_of(id); ++i)
        index += arcs_[i]->size();
    return index;
}

const Member& Ring::at(std::size_t index) const {
    index %= size_;
    auto arc = arcs_.begin();
    for (; index >= (*arc)->size(); ++arc)
        index -= (*arc)->size();
    return (**arc)[index];
}

Ring::Arc& Ring::writable_arc(Id id) {
    std::shared_ptr<Arc>& arc = arcs_[arc_of(id)];
    if (arc.use_count() > 1) arc = std::make_shared<Arc>(*arc);
    return *arc;
}

void Ring::put(Member member) {
    erase(member.id);
    ++size_;
    digest_ ^= mix64(member.id.low + member.incarnation);
    Arc& arc = writable_arc(member.id);
    const auto index = static_cast<std::ptrdiff_t>(index_in_arc(member.id));
    arc.insert(arc.begin() + index, std::move(member));
}

void Ring::erase(Id id) {
    const Member* const member = find(id);
    if (member == nullptr) return;
    --size_;
    digest_ ^= mix64(id.low + member->incarnation);
    Arc& arc = writable_arc(id);
    arc.erase(arc.begin() + static_cast<std::ptrdiff_t>(index_in_arc(id)));
}

}  // namespace outrider::swim
