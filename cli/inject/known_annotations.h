// Lists the annotations under `outrider/` that inject reads or writes.
#pragma once

#include "cli/inject/workload.h"

namespace outrider::cli {

// Throws InjectRefusal if the workload or its pod template has any other annotation under `outrider/`, or
// if a pod annotation is only on the workload. Ignoring it would silently drop what it asks for, such as an
// exactly-once route.
void refuse_unknown_annotations(const Workload& workload);

}  // namespace outrider::cli
