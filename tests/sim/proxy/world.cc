#include "tests/sim/proxy/world.h"

#include <cstdio>

#include "base/check.h"

namespace outrider::sim_proxy {
namespace {
World* current_world = nullptr;
}

World::World(std::uint64_t seed, bool tracing) : dice_(seed), tracing_(tracing) {
    require(current_world == nullptr, "at most one simulated world exists");
    current_world = this;
}

World::~World() {
    current_world = nullptr;
}

World* World::current() {
    return current_world;
}

bool World::step(Instant limit) {
    if (events_.empty() || events_.begin()->first > limit) return false;
    const auto event = events_.extract(events_.begin());
    now_ = event.key();
    event.mapped()();
    return true;
}

void World::observe(std::string_view bytes) {
    const auto nanos = static_cast<std::uint64_t>(now_.time_since_epoch().count());
    digest_ = mix64(digest_ + nanos) ^ std::hash<std::string_view>()(bytes);
}

void World::violate(std::string sentence) {
    trace("VIOLATION: {}", sentence);
    if (!violation_) violation_ = std::move(sentence);
}

void World::print(const std::string& line) const {
    std::printf("%11.6f %s\n", seconds_of(now_.time_since_epoch()) - 1, line.c_str());
    std::fflush(stdout);  // survives a crash
}

}  // namespace outrider::sim_proxy
