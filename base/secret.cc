#include "base/secret.h"

#include <algorithm>

#include "base/contains.h"

namespace outrider {
namespace {

void add_spelling(std::vector<std::string>& spellings, std::string_view spelling) {
    if (!contains(spellings, spelling)) spellings.emplace_back(spelling);
}

}  // namespace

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
    for (const std::string& secret : written)
        add_spelling(out, bare_secret(secret));
    return out;
}

std::vector<std::string> spellings_to_accept(std::span<const std::string> written) {
    std::vector<std::string> out = bare_secrets(written);
    for (const std::string& secret : written) {
        add_spelling(out, secret);
        for (const char* const ending : {"\n", "\r\n"})
            add_spelling(out, std::string(bare_secret(secret)) + ending);
    }
    return out;
}

}  // namespace outrider
