#include "proxy/server/descriptor_budget.h"

#include <algorithm>
#include <utility>

#include <fcntl.h>
#include <unistd.h>

#include "base/log.h"
#include "config/settings/settings.h"

namespace outrider::proxy {

namespace {

// This many file descriptors are reserved, so that /live responds no matter what clients do.
constexpr std::uint64_t kDescriptorsReserved = 64;

// The kernel assigns the lowest free descriptor, so its number tells how many are open.
std::uint64_t open_descriptors() {
    const int fd = ::open("/dev/null", O_RDONLY | O_CLOEXEC);
    if (fd >= 0) ::close(fd);
    return fd < 0 ? 0 : static_cast<std::uint64_t>(fd);
}

}  // namespace

DescriptorBudget::DescriptorBudget() : open_files_(uv::raise_open_files(kDescriptorsReserved)) {}

void DescriptorBudget::set_aside(std::uint64_t more) {
    set_aside_ = open_descriptors() + more;
}

// Each client connection needs one descriptor, and we assume that a quarter of them also have an upstream
// connection. A client beyond the returned limit gets 503. If the descriptors ran out instead, its connection
// would close without a response.
std::int64_t DescriptorBudget::connections_max(std::uint32_t wanted) {
    const std::uint64_t others = set_aside_ + (open_files_.all - open_files_.shared);
    const std::uint64_t needed = others + std::uint64_t{wanted} * 5 / 4;
    if (needed <= open_files_.all || open_files_.all == 0) return wanted;
    const std::uint64_t fits =
        open_files_.all <= others ? 1 : std::max<std::uint64_t>(1, (open_files_.all - others) * 4 / 5);
    if (warned_max_ == wanted) return static_cast<std::int64_t>(fits);

    warned_max_ = wanted;
    // The default adapts to the limit, so warn only if the user has configured the number.
    if (wanted == config::RuntimeSettings{}.max_connections) {
        log_info("the limit of {} open files allows {} client connections", open_files_.all, fits);
    } else {
        log_warning(
            "runtime.max_connections = {} needs {} open files and the limit is {}: only {} client "
            "connections are accepted. Raise the hard limit (ulimit -Hn, LimitNOFILE=) or lower "
            "runtime.max_connections",
            wanted, needed, open_files_.all, fits);
    }
    return static_cast<std::int64_t>(fits);
}

std::int64_t DescriptorBudget::sockets_max() const {
    if (open_files_.all == 0) return INT32_MAX;
    const std::uint64_t left = open_files_.shared - std::min(open_files_.shared, set_aside_);
    return static_cast<std::int64_t>(std::min<std::uint64_t>(left, INT32_MAX));
}

// Returns how many idle upstream connections each worker may keep reserved for individual clients
// (ReservedIdle). Together, these connections may use half of the descriptors that are not needed for client
// connections.
std::size_t DescriptorBudget::reserved_idle_max(std::int64_t clients_max, unsigned workers) const {
    if (open_files_.all == 0) return SIZE_MAX;
    const std::uint64_t taken = set_aside_ + static_cast<std::uint64_t>(clients_max);
    const std::uint64_t spare = open_files_.shared - std::min<std::uint64_t>(open_files_.shared, taken);
    return std::max<std::size_t>(1, spare / 2 / workers);
}

}  // namespace outrider::proxy
