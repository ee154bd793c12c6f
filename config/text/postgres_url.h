// Reads the connection string of a PostgreSQL store, in either of libpq's forms (PostgreSQL manual, libpq,
// "Connection Strings"):
//
//   postgres://user:password@h1:5432,h2/database?sslmode=verify-full
//   host=h1,h2 dbname=database user=user password=password
//
// libpq itself parses the string, so whatever `validate` accepts means the same when the store connects.
// A URL may be the application's own: a driver in its scheme and a framework's parameters are dropped.
//
// Invariant: no error quotes a part of the string that may be the password. In a malformed one, most parts
// may.
#pragma once

#include <string_view>

#include "base/result.h"
#include "config/text/values.h"

namespace outrider::config {

// True if `text` begins with postgres://, postgresql:// or postgis://, perhaps with a "+driver".
bool has_postgres_scheme(std::string_view text);
// True if `text` has a similar scheme, or looks like libpq's keyword=value pairs.
bool is_for_postgres(std::string_view text);

Result<PostgresUrl> parse_postgres_url(std::string_view text);

}  // namespace outrider::config
