// Reads the connection string of a PostgreSQL store, in either of libpq's forms (PostgreSQL manual, libpq,
// "Connection Strings"):
//
//   postgres://user:password@h1:5432,h2/database?sslmode=verify-full
//   host=h1,h2 dbname=database user=user password=password
//
// libpq itself parses the string, so whatever `validate` accepts means the same when the store connects.
// The static binary has no libpq. It refuses every string, with an error that names the binaries that work.
//
// Invariant: no error quotes any part of the string, because in a malformed one any part may be the password.
#pragma once

#include <string_view>

#include "base/result.h"
#include "config/text/values.h"

namespace outrider::config {

// True if `text` begins with one of libpq's two schemes.
bool has_postgres_scheme(std::string_view text);
// True if `text` has such a scheme, or looks like libpq's keyword=value pairs.
bool is_for_postgres(std::string_view text);

Result<PostgresUrl> parse_postgres_url(std::string_view text);

}  // namespace outrider::config
