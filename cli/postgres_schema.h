// The text of filters/idempotency/postgres/schema.sql. CMake embeds it, also in a binary without that store.
#pragma once

namespace outrider::cli {

extern const char* const kPostgresSchema;

}  // namespace outrider::cli
