// Makes a shared secret work the same with and without a trailing newline.
//
// A "written" secret has the exact bytes of the configuration. A "bare" secret has no trailing line breaks.
// These variants of one secret are its "spellings".
//
// `echo`, `base64` and editors end a file with a newline. Kubernetes copies that newline into a variable,
// while a shell removes it. So two processes often get different bytes from one file.
//
// Outrider 0.3 treated the newline as part of the secret. Each protocol therefore also understands the
// written spelling. Otherwise a rolling upgrade would split a quorum.
#pragma once

#include <span>
#include <string>
#include <string_view>
#include <vector>

namespace outrider {

// Returns a view of `written` without trailing CR and LF characters.
std::string_view bare_secret(std::string_view written);

// Removes the line breaks at the end of a URL, and at the end of its password.
std::string bare_url(std::string_view written);

// Returns all bare secrets, and then each written one that differs. Use this list in a protocol whose sender
// offers a proof for each of its secrets.
std::vector<std::string> spellings_to_offer(std::span<const std::string> written);

// Returns the written secrets, and then each one bare, with LF and with CRLF, without duplicates. Use this
// list in a protocol whose sender uses only its first written secret.
std::vector<std::string> spellings_to_accept(std::span<const std::string> written);

}  // namespace outrider
