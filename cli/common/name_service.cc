#include "cli/common/name_service.h"

#include <initializer_list>

#include <nss.h>
#include <sys/auxv.h>

namespace outrider::cli {

void use_built_in_name_services() {
    const bool has_dynamic_loader = ::getauxval(AT_BASE) != 0;
    if (has_dynamic_loader) return;

    ::__nss_configure_lookup("hosts", "files dns");
    for (const char* const database : {"passwd", "group", "initgroups", "services", "protocols"}) {
        ::__nss_configure_lookup(database, "files");
    }
}

}  // namespace outrider::cli
