#include "base/secret.h"

#include <algorithm>

#include "base/contains.h"

namespace outrider {
std::string_view bare_secret(std::string_view written) {
    while (written.ends_with('\n') || written.ends_with('\r'))
        written.remove_suffix(1);
    return written;
}

std::string bare_url(std::string_view written) {
    const std::size_t password_end = std::min(written.find('@'), written.size());
    std::string out(bare_secret(written.substr(0, password_end)));
    out += bare_secret(written.substr(password_end));
    return out;
}

std::vector<std::string> bare_secrets(std::span<const std::string> written) {
    std::vector<std::string> out;
    for (const std::string& secret : written) {
        const std::string_view bare = bare_secret(secret);
        if (!contains(out, bare)) out.emplace_back(bare);
    }
    return out;
}

}  // namespace outrider
