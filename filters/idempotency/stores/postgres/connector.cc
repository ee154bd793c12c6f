#include "filters/idempotency/stores/postgres/connector.h"

#include <algorithm>
#include <string>
#include <system_error>
#include <thread>
#include <utility>

#include <openssl/crypto.h>

namespace outrider::idempotency::postgres {
namespace {

// An abandoned thread may be in a handshake when the process exits, so OpenSSL must not free its tables at
// exit. The option takes effect only in the first call into OpenSSL.
[[maybe_unused]] const int kOpenSslStarted = OPENSSL_init_crypto(OPENSSL_INIT_NO_ATEXIT, nullptr);

Result<Handle> connect_blocking(const std::string& parameters, const std::string& password,
                                std::chrono::seconds timeout) {
    const std::string seconds = std::to_string(timeout.count());
    // The connection string comes last, so its own parameters replace these defaults.
    // With an empty password, libpq looks into PGPASSWORD and its passfile.
    const char* const keywords[] = {"fallback_application_name",
                                    "target_session_attrs",
                                    "keepalives_idle",
                                    "connect_timeout",
                                    "password",
                                    "dbname",
                                    nullptr};
    const char* const values[] = {"outrider",       "read-write",       "30",   seconds.c_str(),
                                  password.c_str(), parameters.c_str(), nullptr};
    Handle connection(PQconnectStartParams(keywords, values, /*expand_dbname=*/1));
    if (connection == nullptr) return Error{"out of memory"};

    // Connect with PQreset(). Only libpq's blocking calls apply connect_timeout and then go on to the next
    // host. Of those calls, only PQreset() lets a notice receiver be installed before the login. Without a
    // receiver, libpq would print any warning from the login to stderr.
    PQsetNoticeReceiver(connection.get(), [](void*, const PGresult*) {}, nullptr);
    if (PQstatus(connection.get()) != CONNECTION_BAD) PQreset(connection.get());

    if (PQstatus(connection.get()) != CONNECTION_OK || PQsetnonblocking(connection.get(), 1) != 0 ||
        PQenterPipelineMode(connection.get()) != 1)
        return Error{PQerrorMessage(connection.get())};
    return connection;
}

}  // namespace

std::chrono::seconds timeout_per_host(const config::StoreSettings& settings) {
    return std::max(std::chrono::ceil<std::chrono::seconds>(settings.connect_timeout),
                    std::chrono::seconds(2));
}

Connector::Connector(uv::Loop& loop, const config::StoreSettings& settings, const Password& password,
                     Done done)
    : mailbox_(loop) {
    const Done finish = mailbox_.wrap<Result<Handle>>(std::move(done));
    try {
        std::thread([finish, parameters = settings.postgres_url.parameters, text = password.get(),
                     timeout = timeout_per_host(settings)] {
            finish(connect_blocking(parameters, text, timeout));
        }).detach();
    } catch (const std::system_error& error) {
        finish(Error{std::string("cannot start a thread: ") + error.what()});
    }
}

}  // namespace outrider::idempotency::postgres
