// `outrider schema` prints the schema of the config file, of the admin API or of a PostgreSQL key store.
#include "config/schema.h"

#include <cerrno>
#include <cstdio>
#include <cstring>

#include <CLI/CLI.hpp>

#include "cli/commands.h"
#include "cli/common/admin_client.h"
#include "cli/postgres_schema.h"
#include "proxy/admin/admin.h"

namespace outrider::cli {

namespace {

int print_schema(const char* text) {
    if (std::fputs(text, stdout) >= 0 && std::fflush(stdout) == 0) return 0;
    return failed(std::string("cannot write the schema: ") + std::strerror(errno));
}

}  // namespace

void add_schema(CLI::App& app, int& code) {
    auto* schema = app.add_subcommand("schema", "Print a schema, for editors, scripts or PostgreSQL");
    schema->require_subcommand(1);
    schema->add_subcommand("config", "Print the JSON Schema of a sidecar's configuration file")
        ->callback([&code] { code = print_schema(config::json_schema().c_str()); });
    schema->add_subcommand("admin", "Print the OpenAPI 3.1 description of the admin API")->callback([&code] {
        code = print_schema(proxy::Admin::openapi_text().c_str());
    });
    schema->add_subcommand("postgres", "Print the SQL that sets up a PostgreSQL key store")
        ->callback([&code] { code = print_schema(kPostgresSchema); });
}

}  // namespace outrider::cli
