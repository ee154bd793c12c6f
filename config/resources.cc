#include "config/resources.h"

#include <algorithm>
#include <string>

namespace outrider::config {
namespace {

constexpr std::uint64_t kShareUnit = std::uint64_t{1} << 20;

// Returns one of `parts` equal parts of the limit in whole MiB, at least 1 MiB and at most `preset`.
Bytes share(Bytes preset, std::optional<Bytes> limit, std::uint64_t parts) {
    if (!limit) return preset;
    return std::min(preset,
                    Bytes{std::max<std::uint64_t>(limit->value / parts / kShareUnit, 1) * kShareUnit});
}

}  // namespace

unsigned worker_count(const RuntimeSettings& runtime, unsigned processors) {
    return runtime.workers != 0 ? runtime.workers : std::min(processors, kWorkersMax);
}

Bytes budget_bytes_max(unsigned workers, std::optional<Bytes> memory_limit) {
    return share(Bytes{std::uint64_t{128 << 20} * workers}, memory_limit, 4);
}

Bytes access_log_bytes_max(std::optional<Bytes> memory_limit) {
    return share(Bytes{64 << 20}, memory_limit, 32);
}

void fit_stores(Settings& settings, std::optional<Bytes> memory_limit, Diagnostics& diagnostics) {
    if (!memory_limit) return;
    const auto is_local = [](const StoreSettings& store) { return !is_shared(store.kind); };
    const auto count =
        static_cast<std::uint64_t>(std::count_if(settings.stores.begin(), settings.stores.end(), is_local));
    Bytes total;
    std::string given;
    for (StoreSettings& store : settings.stores) {
        if (!is_local(store)) continue;
        const std::string path = "store." + key_text(store.name);
        if (diagnostics.located(path + ".max_memory")) {
            given = path + ".max_memory";
        } else {
            store.max_memory = share(store.max_memory, memory_limit, 2 * count);
        }
        total.value += store.max_memory.value;
    }
    if (given.empty() || total.value <= memory_limit->value / 4 * 3) return;
    diagnostics.warning(given,
                        "the stores may use " + outrider::to_string(total) + " of a memory limit of " +
                            outrider::to_string(*memory_limit) +
                            ", so the kernel may kill the sidecar; raise the limit or lower max_memory");
}

Bytes fit_max_store(Bytes preset, std::optional<Bytes> memory_limit) {
    return share(preset, memory_limit, 3);
}

}  // namespace outrider::config
