#include "tests/filters/idempotency/stores/postgres/server.h"

#include <csignal>
#include <cstdlib>
#include <fstream>
#include <sstream>
#include <vector>

#include <fcntl.h>
#include <gtest/gtest.h>
#include <pwd.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/check.h"

namespace outrider::idempotency::test {
namespace {

namespace fs = std::filesystem;

// Debian keeps the server's programs in a directory for each major version. Other systems have them in PATH.
std::string postgres_program(const std::string& name) {
    fs::path newest = name;
    std::error_code missing;
    for (const auto& version : fs::directory_iterator("/usr/lib/postgresql", missing)) {
        const fs::path candidate = version.path() / "bin" / name;
        if (fs::exists(candidate) && (newest == name || candidate > newest)) newest = candidate;
    }
    return newest.string();
}

// PostgreSQL refuses to run as root, so root runs it as the user `postgres`.
const passwd* postgres_user() {
    if (::getuid() != 0) return nullptr;
    const passwd* const user = ::getpwnam("postgres");
    require(user != nullptr, "PostgreSQL is installed");
    return user;
}

// Starts a program in `directory`, with both of its outputs on the descriptor `output`.
pid_t spawn_in(const fs::path& directory, std::vector<std::string> command, int output) {
    std::vector<char*> words;
    words.reserve(command.size() + 1);
    for (std::string& word : command)
        words.push_back(word.data());
    words.push_back(nullptr);
    const passwd* const user = postgres_user();

    const pid_t pid = ::fork();
    require(pid >= 0, "a process can be made");
    if (pid > 0) return pid;
    if (user != nullptr && (::setgid(user->pw_gid) != 0 || ::setuid(user->pw_uid) != 0)) ::_exit(127);
    // A change of user clears this signal, so it is set afterward.
    ::prctl(PR_SET_PDEATHSIG, SIGQUIT);
    ::dup2(output, STDOUT_FILENO);
    ::dup2(output, STDERR_FILENO);
    if (::chdir(directory.c_str()) == 0) ::execvp(words[0], words.data());
    ::_exit(127);
}

}  // namespace

PostgresServer::PostgresServer() {
    std::string name = (fs::temp_directory_path() / "outrider-postgres-XXXXXX").string();
    require(::mkdtemp(name.data()) != nullptr, "a directory for PostgreSQL can be made");
    directory_ = name;
    if (const passwd* const user = postgres_user())
        require(::chown(name.c_str(), user->pw_uid, user->pw_gid) == 0, "PostgreSQL can own its directory");

    int ends[2];
    require(::pipe2(ends, O_CLOEXEC) == 0, "a pipe can be made");
    const std::vector<std::string> initialize{
        postgres_program("initdb"), "--no-sync", "--no-locale", "--auth=trust",
        "--username=postgres",      "data"};
    int status = 0;
    ::waitpid(spawn_in(directory_, initialize, ends[1]), &status, 0);
    require(status == 0, "PostgreSQL is installed, and creates a database");

    // The server ignores SIGPIPE, so its later messages are harmless after the pipe is closed.
    pid_ = spawn_in(
        directory_,
        {postgres_program("postgres"), "-D", "data", "-k", name, "--listen_addresses=", "--fsync=off",
         "--dynamic_shared_memory_type=mmap", "--plan_cache_mode=force_generic_plan"},
        ends[1]);
    ::close(ends[1]);
    std::string said;
    char buffer[4096];
    while (said.find("ready to accept connections") == std::string::npos) {
        const ssize_t size = ::read(ends[0], buffer, sizeof buffer);
        require(size > 0, "PostgreSQL starts");
        said.append(buffer, static_cast<std::size_t>(size));
    }
    ::close(ends[0]);

    connection_ = PQsetdbLogin(name.c_str(), nullptr, nullptr, nullptr, "postgres", "postgres", nullptr);
    std::ostringstream schema;
    schema << std::ifstream("filters/idempotency/stores/postgres/schema.sql").rdbuf();
    execute(schema.str());
}

PostgresServer::~PostgresServer() {
    PQfinish(connection_);
    ::kill(pid_, SIGQUIT);
    ::waitpid(pid_, nullptr, 0);
    std::error_code ignored;
    fs::remove_all(directory_, ignored);
}

void PostgresServer::execute(const std::string& sql) {
    const postgres::Rows result(PQexec(connection_, sql.c_str()));
    EXPECT_EQ(PQresultStatus(result.raw()), PGRES_COMMAND_OK) << PQerrorMessage(connection_);
}

postgres::Rows PostgresServer::run(const postgres::Statement& statement) {
    EXPECT_TRUE(statement.send(connection_, nullptr)) << PQerrorMessage(connection_);
    postgres::Rows rows(PQgetResult(connection_));
    EXPECT_EQ(PQresultStatus(rows.raw()), PGRES_TUPLES_OK) << PQerrorMessage(connection_);
    const postgres::Rows end(PQgetResult(connection_));
    EXPECT_EQ(end.raw(), nullptr);
    return rows;
}

}  // namespace outrider::idempotency::test
