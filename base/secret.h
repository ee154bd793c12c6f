// Makes a secret mean the same with and without a last newline. Pure.
//
// `echo`, `base64` and editors end a file with a newline. Kubernetes copies that newline into a variable,
// while a shell removes it. So two processes often get different bytes from one file.
//
// Outrider 0.3 took the newline as a part of the secret. The settings therefore keep a shared secret as it is
// written, and each protocol also understands that spelling. Otherwise an upgrade would split a quorum.
#pragma once

#include <span>
#include <string>
#include <string_view>
#include <vector>

namespace outrider {

// Removes the line breaks at the end.
std::string_view bare_secret(std::string_view written);

// Removes the line breaks at the end of a URL, and at the end of its password.
std::string bare_url(std::string_view written);

// Returns all bare secrets, and then each written one that differs. This suits peers that try each secret.
std::vector<std::string> spellings_to_offer(std::span<const std::string> written);

// Returns the written secrets, and then each one bare, with LF and with CRLF. No spelling comes twice. This
// suits peers that send with their first written secret alone.
std::vector<std::string> spellings_to_accept(std::span<const std::string> written);

}  // namespace outrider
