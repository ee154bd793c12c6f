// Runs a real PostgreSQL server with Outrider's schema for a test, and holds one connection to it. The server
// has its own directory, and listens only on a Unix socket there.
#pragma once

#include <filesystem>
#include <string>

#include <libpq-fe.h>
#include <sys/types.h>

#include "filters/idempotency/stores/postgres/statement.h"

namespace outrider::idempotency::test {

class PostgresServer {
  public:
    // Starts the server, and applies the schema. The current directory must be the top of the source tree.
    PostgresServer();
    ~PostgresServer();
    PostgresServer(const PostgresServer&) = delete;
    PostgresServer& operator=(const PostgresServer&) = delete;

    // Each of these runs one transaction. An error fails the test.
    void execute(const std::string& sql);
    postgres::Rows run(const postgres::Statement& statement);

  private:
    std::filesystem::path directory_;
    pid_t pid_ = -1;
    PGconn* connection_ = nullptr;
};

}  // namespace outrider::idempotency::test
