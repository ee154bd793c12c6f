#include "config/text/postgres_url.h"

#include <memory>
#include <string>

#ifndef OUTRIDER_NO_POSTGRES
#include <libpq-fe.h>
#endif

namespace outrider::config {

bool is_for_postgres(std::string_view text) {
    return has_postgres_scheme(text) || text.find('=') < text.find_first_of(":/");
}

bool has_postgres_scheme(std::string_view text) {
    return text.starts_with("postgres://") || text.starts_with("postgresql://");
}

std::string to_string(const PostgresUrl& url, Secrets secrets) {
    return secrets == Secrets::kHide ? url.without_secrets : url.text;
}

#ifdef OUTRIDER_NO_POSTGRES

Result<PostgresUrl> parse_postgres_url(std::string_view) {
    return Error{
        "this static binary lacks the PostgreSQL store; use the outrider of the Debian package, or the entry "
        "point of the container image"};
}

#else

namespace {

// libpq ends the password at the first '@' or '/'. The rest of a password with such a character would become
// the host, the port or the database, and those appear in the log.
bool has_unencoded_password(std::string_view url) {
    const std::size_t end = url.find_first_of("@/", url.find("://") + 3);
    if (end == std::string_view::npos) return false;
    const std::string_view rest = url.substr(end + 1);
    return rest.find('@') < rest.find('?');
}

std::string quote_conninfo(std::string_view value) {
    if (!value.empty() && value.find_first_of(" \t\n\v\f\r'\\") == std::string_view::npos)
        return std::string(value);
    std::string out = "'";
    for (const char c : value) {
        if (c == '\'' || c == '\\') out += '\\';
        out += c;
    }
    return out + "'";
}

// libpq's own message quotes the string.
Error conninfo_error(std::string_view message) {
    if (message.starts_with("invalid URI query parameter") ||
        message.starts_with("invalid connection option")) {
        return Error{
            "libpq does not know one of the parameters; remove those that belong to the application's "
            "framework, such as `pool` or `schema`"};
    }
    return Error{"expected postgres://user:password@host:5432/database, or libpq's keyword=value pairs"};
}

}  // namespace

Result<PostgresUrl> parse_postgres_url(std::string_view text) {
    if (text.empty() || text.find('\0') != std::string_view::npos) return conninfo_error({});
    const bool is_url = has_postgres_scheme(text);
    // libpq would take another scheme's URL with a query for one long keyword.
    if (!is_url && text.find("://") < text.find('=')) return conninfo_error({});
    if (is_url && has_unencoded_password(text))
        return Error{"in a user, password or database, write '@' as %40 and '/' as %2F"};

    PostgresUrl url{.text = std::string(text)};
    char* message = nullptr;
    const std::unique_ptr<PQconninfoOption, decltype(&PQconninfoFree)> options(
        PQconninfoParse(url.text.c_str(), &message), PQconninfoFree);
    const std::unique_ptr<char, decltype(&PQfreemem)> owned_message(message, PQfreemem);
    if (options == nullptr) return conninfo_error(message != nullptr ? message : "");

    for (const PQconninfoOption* option = options.get(); option->keyword != nullptr; ++option) {
        if (option->val == nullptr) continue;
        const std::string keyword = option->keyword;
        const std::string_view value = option->val;
        if (keyword == "port" && value.find_first_not_of("0123456789,") != std::string_view::npos)
            return Error{"a port must be a number"};
        // libpq marks passwords with "*", and keys with "D".
        const bool secret = option->dispchar[0] != '\0';
        url.without_secrets += keyword + "=" + (secret ? "***" : quote_conninfo(value)) + " ";
        if (keyword == "password") {
            url.password = value;
        } else {
            url.parameters += keyword + "=" + quote_conninfo(value) + " ";
        }
    }
    if (url.without_secrets.empty()) {
        url.without_secrets = "postgres://";
    } else {
        url.without_secrets.pop_back();
    }
    return url;
}

#endif

}  // namespace outrider::config
