#include "proxy/leadership/store_watch.h"

#include <utility>

namespace outrider::proxy {

void StoreWatch::watch(Stores stores) {
    if (stores == stores_) return;
    stores_ = std::move(stores);
    findings_ = std::make_shared<Findings>();
    loop_.cancel(probe_timer_);
    if (!stores_.empty()) loop_.schedule(probe_timer_, leadership::StoreHealth::kProbeInterval);
}

void StoreWatch::probe() {
    loop_.schedule(probe_timer_, leadership::StoreHealth::kProbeInterval);
    if (findings_->pending != 0) return;

    findings_->pending = stores_.size();
    findings_->all_passed = true;
    const auto on_result = [findings = findings_, began = uv::read_boot_clock()](bool passed) {
        findings->all_passed &= passed;
        --findings->pending;
        if (findings->pending == 0) findings->health.on_probe(findings->all_passed, began);
    };
    for (const auto& store : stores_)
        store->probe(on_result);
}

}  // namespace outrider::proxy
