#include "config/resources.h"

#include <algorithm>
#include <string>

namespace outrider::config {
namespace {

constexpr std::uint64_t kShareUnit = std::uint64_t{1} << 20;

// Returns `limit` divided by `parts`, in whole MiB. The result is at least 1 MiB and at most `preset`.
Bytes share(Bytes preset, std::optional<Bytes> limit, std::uint64_t parts) {
    if (!limit) return preset;
    return std::min(preset,
                    Bytes{std::max<std::uint64_t>(limit->value / parts / kShareUnit, 1) * kShareUnit});
}

}  // namespace

unsigned worker_count(const RuntimeSettings& runtime, unsigned processors, std::optional<unsigned> quota) {
    return runtime.workers != 0 ? runtime.workers : std::min({processors, quota.value_or(2), kWorkersMax});
}

Bytes budget_bytes_max(std::optional<Bytes> memory_limit, Bytes stores) {
    if (!memory_limit) return Bytes{kGiB};
    const std::uint64_t quarter = memory_limit->value / 4;
    return Bytes{3 * quarter - std::min(stores.value, 2 * quarter)};
}

Bytes access_log_bytes_max(std::optional<Bytes> memory_limit) {
    return share(Bytes{64 * kMiB}, memory_limit, /*parts=*/32);
}

void fit_stores(Settings& settings, std::optional<Bytes> memory_limit, Diagnostics& diagnostics) {
    if (!memory_limit) return;

    const auto is_local_store = [](const StoreSettings& store) { return !is_shared(store.kind); };
    const auto count = static_cast<std::uint64_t>(
        std::count_if(settings.stores.begin(), settings.stores.end(), is_local_store));

    Bytes total;
    std::string explicit_key;
    for (StoreSettings& store : settings.stores) {
        if (!is_local_store(store)) continue;
        const std::string path = "store." + key_text(store.name);
        if (diagnostics.located(path + ".max_memory")) {
            explicit_key = path + ".max_memory";
        } else {
            store.max_memory = share(store.max_memory, memory_limit, 2 * count);
        }
        total.value += store.max_memory.value;
    }

    if (explicit_key.empty() || total.value <= memory_limit->value / 4 * 3) return;
    diagnostics.warning(explicit_key,
                        "the stores may use " + outrider::to_string(total) + " of a memory limit of " +
                            outrider::to_string(*memory_limit) +
                            ", so the kernel may kill the sidecar; raise the limit or lower max_memory");
}

Bytes fit_max_store(Bytes preset, std::optional<Bytes> memory_limit) {
    return share(preset, memory_limit, /*parts=*/3);
}

}  // namespace outrider::config
