// Tests libpq connection strings: how /config shows them, and that errors never contain a password.
#include "config/text/postgres_url.h"

#include <string>
#include <utility>

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "tests/config/config_helpers.h"

namespace outrider::config::postgres_url_test {
namespace {

using testing::HasSubstr;
using testing::Not;

std::string with_store(std::string_view lines) {
    return file_with_route(
               "name = \"pay\"\ncluster = \"app\"\nidempotency = { store = \"s\", namespace = \"n\" }") +
           "[store.s]\nkind = \"postgres\"\n" + std::string(lines) + "\n";
}

TEST(PostgresUrl, OnlyUserHostAndDatabaseMakeTheLogin) {
    const StoreLogin login = parse_postgres_url("postgres://me:a@db/shop")->login;
    for (const char* same : {"postgresql://me:b@DB:5432/shop?sslmode=require", "host=db user=me dbname=shop"})
        EXPECT_EQ(parse_postgres_url(same)->login, login) << same;
    for (const char* other : {"postgres://you:a@db/shop", "postgres://me:a@db2/shop",
                              "postgres://me:a@db:1/shop", "postgres://me:a@db/copy"})
        EXPECT_NE(parse_postgres_url(other)->login, login) << other;
}

TEST(PostgresUrl, HidesEveryPasswordInBothForms) {
    const std::pair<const char*, const char*> cases[] = {
        {"postgres://", "postgres://"},
        {"postgres://me:sesame@db/shop", "user=me password=*** dbname=shop host=db"},
        {"postgresql://a:1,[::1]:2/shop", "dbname=shop host=a,::1 port=1,2"},
        {"postgres://me:ses%40a%2Fme@db", "user=me password=*** host=db"},
        {"postgres://db/?pass%77ord=sesame&user=me@azure", "user=me@azure password=*** host=db"},
        {"postgresql+asyncpg://me:ses?me@db/shop", "user=me password=*** dbname=shop host=db"},
        {"postgis://db/shop?pool=5", "dbname=shop host=db"},
        {"postgres://db/shop?schema=public&sslmode=require&pgbouncer=true&port=1",
         "dbname=shop host=db port=1 sslmode=require"},
        {"postgres://db?sslpassword=sesame", "host=db sslpassword=***"},
        {"host=/run/postgresql password = 'open \\' sesame'", "password=*** host=/run/postgresql"},
        {"dbname='my \\'shop\\'' user=''", "user='' dbname='my \\'shop\\''"}};
    for (const auto& [text, shown] : cases) {
        const Result<PostgresUrl> url = parse_postgres_url(text);
        ASSERT_TRUE(url.ok()) << text << ": " << url.error();
        EXPECT_EQ(to_string(*url, Secrets::kShow), text);
        EXPECT_EQ(to_string(*url, Secrets::kHide), shown);
        EXPECT_EQ(parse_postgres_url(shown)->without_secrets, shown);
    }
}

TEST(PostgresUrl, RefusesAMalformedStringWithoutQuotingIt) {
    const std::pair<const char*, const char*> cases[] = {
        {"", "expected postgres://"},
        {"sesame", "expected postgres://"},
        {"mysql://me:sesame@db/shop?a=b", "expected postgres://"},
        {"postgres://me:sesame%zz@db", "expected postgres://"},
        {"password=open sesame", "expected postgres://"},
        {"postgres://me:open@sesame@db/shop", "%40"},
        {"postgres://me:1/sesame@db/shop", "%2F"},
        {"postgres://me:sesame/shop", "port"},
        {"jdbc:postgresql://db/shop?password=sesame", "replace the URL's scheme"},
        {"postgres://me:sesame@db/shop?pool=5&colour=red", "the parameter `colour`; remove it"},
        {"postgres://me:sesame@db/shop?ssl=require", "`ssl`; replace it with sslmode="},
        {"postgres://db/shop?password=open&sesame=1", "number 2 after"},
        {"postgres://me:1/open?sesame=1@db/shop", "number 1 after"},
        {"postgres://db/shop?options=endpoint=sesame", "`options` has a malformed value"},
        {"password=open sesame=1", "does not recognize"}};
    for (const auto& [text, words] : cases) {
        const Result<PostgresUrl> url = parse_postgres_url(text);
        ASSERT_FALSE(url.ok()) << text;
        EXPECT_THAT(url.error().message, HasSubstr(words)) << text;
        EXPECT_THAT(url.error().message, Not(HasSubstr("sesame")));
    }
}

TEST(PostgresUrl, AStoreTakesOnlyTheKeysOfItsKind) {
    check(with_store, {{"", "store.s.url: missing"},
                       {"url = \"redis://h\"", "store.s.url: is a Redis URL; set kind"},
                       {"url = \"host=h\"\noperation_timeout = \"2s\"\nconnect_timeout = \"3s\"", ""},
                       {"url = \"host=h\"\nmax_connections = 2", ""},
                       {"url = \"host=h\"\naccept_loss = true", ""},
                       {"url = \"host=h\"\nmax_connections = 1", "out of range"},
                       {"url = \"host=h\"\nprefix = \"p\"", "prefix: applies only to kind = \"redis\""},
                       {"url = \"host=h\"\nmax_memory = \"1MiB\"", "max_memory: applies only to kind"}});
}

TEST(PostgresUrl, ConnectTimeoutDefaultsToFiveSecondsWithOneHost) {
    const auto seconds = [](const std::string& url, const std::string& more = "") {
        const LoadResult loaded = parse_text(with_store("url = \"" + url + "\"\n" + more));
        return seconds_of(loaded.settings.value().stores.at(0).connect_timeout);
    };
    for (const char* url : {"postgres://db/shop", "postgres://[::1]:6432/shop", "host=db hostaddr=10.0.0.1"})
        EXPECT_EQ(seconds(url), 5) << url;
    for (const char* url : {"postgres://a,b/shop", "postgres://a:1,b:2/shop", "host=a,b", "dbname=shop"})
        EXPECT_EQ(seconds(url), 1) << url;
    EXPECT_EQ(seconds("postgres://db/shop", "connect_timeout = \"1s\""), 1);
}

TEST(PostgresUrl, TheShownConfigurationLoadsAgainAndHasNoPassword) {
    const LoadResult loaded = parse_text(with_store("url = \"${DATABASE_URL}\""),
                                         {{"DATABASE_URL", "postgres://me:sesame@db/shop"}});
    ASSERT_TRUE(loaded.settings);
    const std::string shown = to_toml(*loaded.settings);
    EXPECT_THAT(shown, HasSubstr("host=db"));
    EXPECT_THAT(shown, Not(HasSubstr("sesame")));
    EXPECT_TRUE(parse_text(shown).settings);
    EXPECT_EQ(parse_text(to_toml(*loaded.settings, Secrets::kShow)).settings.value().stores,
              loaded.settings->stores);
}

}  // namespace
}  // namespace outrider::config::postgres_url_test
