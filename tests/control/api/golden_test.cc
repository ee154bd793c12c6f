// Compares the store and the API with the responses of Debian's etcd-server (golden.json, recorded by
// record_golden.py).
//
// The HTTP status and the whole JSON must match. Exceptions are cluster-specific values (ids, terms, sizes,
// server-chosen lease ids) and kDifferences below. For malformed JSON only the error code is compared.
#include <fstream>
#include <map>
#include <set>

#include <gtest/gtest.h>
#include <nlohmann/json.hpp>

#include "control/api/range_reply.h"
#include "control/api/requests.h"
#include "control/api/responses.h"
#include "control/store/lease_clock.h"
#include "control/store/store.h"
#include "control/store/watch_hub.h"

namespace outrider::api::golden_test {
namespace {

using Json = nlohmann::json;
using namespace std::chrono_literals;

// Maps a path and a request to the reason why Outrider's response differs from etcd's.
const std::map<std::pair<std::string, std::string>, std::string> kDifferences{
    {{"/v3/kv/range", R"({"key":"_-8="})"}, "URL-safe base64 is accepted"},
    {{"/v3/kv/range", R"({"key":"YQ"})"}, "base64 without padding is accepted"},
    {{"/v3/kv/range", R"({"key":"Zm9v","keys_only":"true"})"}, "a boolean in quotes is accepted"},
    {{"/v3/kv/compaction", "{}"}, "etcd compacts at revision 0, once; here there is nothing below 1"},
};

// A fake single node. It applies each command immediately, and its clock never advances.
class Member {
  public:
    // Returns the response. For a streaming call, the messages are appended to `stream`.
    HttpResponse ask(const std::string& method, const std::string& path, const std::string& body,
                     std::vector<std::string>& stream) {
        const auto found = find_call(method, path);
        if (const auto* refused = std::get_if<HttpResponse>(&found)) return *refused;
        call_ = std::get<Call>(found);
        if (call_ == Call::kLeaseKeepAlive || call_ == Call::kWatch) return serve_stream(body, stream);
        const auto parsed = parse_request(call_, body);
        if (const auto* refused = std::get_if<HttpResponse>(&parsed)) return *refused;
        return std::visit([this](const auto& request) { return serve(request); }, std::get<Request>(parsed));
    }

  private:
    HttpResponse serve_stream(const std::string& body, std::vector<std::string>& stream) {
        MessageSplitter splitter;
        splitter.add(body);
        watches_.clear();
        for (auto message = splitter.next(); message.ok() && *message; message = splitter.next()) {
            const auto parsed = parse_request(call_, **message);
            if (const auto* refused = std::get_if<HttpResponse>(&parsed)) return *refused;
            std::visit([&](const auto& request) { stream.push_back(serve(request).body); },
                       std::get<Request>(parsed));
        }
        while (const auto id = hub_.next_ready()) {
            const auto watch = watches_.find(id->value);
            if (watch == watches_.end()) continue;
            const std::string line = responder_.watch_batch(watch->second, hub_.poll(store_, *id));
            if (!line.empty()) stream.push_back(line);
        }
        for (const auto& [id, watch_id] : watches_)
            hub_.remove({id});
        return {};
    }

    template <typename R>
    HttpResponse run(R request) {
        store::Command command;
        command.request = std::move(request);
        if (const auto status = store_.admit(command, limits_); status != store::Status::kOk)
            return refuse(status);
        const auto applied = store_.apply(++index_, command);
        hub_.applied(applied.events);
        if (const auto* grant = std::get_if<store::LeaseGrantResponse>(&applied.response.body))
            clock_.granted(now_, grant->id, grant->ttl_seconds);
        if (const auto* revoke = std::get_if<store::LeaseRevokeRequest>(&command.request))
            clock_.revoked(revoke->id);
        return responder_.command(call_, applied.response);
    }

    HttpResponse serve(const store::RangeRequest& r) {
        if (const auto status = store::Store::check(r, limits_); status != store::Status::kOk)
            return refuse(status);
        RangeReply reply(r, Encoding::kJson);
        reply.prepare(store_);
        if (reply.status() != store::Status::kOk) return refuse(reply.status());
        return {200, "application/json", reply.next(identity_)};
    }
    HttpResponse serve(const store::PutRequest& r) { return run(r); }
    HttpResponse serve(const store::DeleteRequest& r) { return run(r); }
    HttpResponse serve(const store::TxnRequest& r) {
        store::Command command;
        command.request = r;
        const auto status = store::Store::check(command, limits_);
        if (status == store::Status::kOk && store::Store::read_only(r))
            return responder_.command(call_, store_.read(r));
        return run(r);
    }
    HttpResponse serve(const store::CompactRequest& r) { return run(r); }
    HttpResponse serve(const store::LeaseGrantRequest& r) { return run(r); }
    HttpResponse serve(const store::LeaseRevokeRequest& r) { return run(r); }
    HttpResponse serve(const LeaseKeepAlive& r) {
        return {200,
                {},
                responder_.keep_alive(store_.revision(), r.id, clock_.keep_alive(now_, r.id).value_or(0))};
    }
    HttpResponse serve(const LeaseTimeToLive& r) {
        const auto* lease = store_.leases().find(r.id);
        return responder_.time_to_live(store_.revision(), r.id, clock_.seconds_left(now_ + 1ms, r.id),
                                       lease == nullptr ? 0 : lease->ttl_seconds,
                                       r.keys ? store_.leases().keys(r.id) : std::vector<std::string>{});
    }
    HttpResponse serve(const LeaseLeases&) { return responder_.leases(store_.revision(), store_.leases()); }
    HttpResponse serve(const WatchCreate& r) {
        const auto watch_id = r.watch_id;
        if (r.request.empty())
            return {200, {}, responder_.watch_refused(store_.revision(), kWatchRangeEmpty)};
        for (const auto& [id, taken] : watches_) {
            if (taken == watch_id)
                return {200, {}, responder_.watch_refused(store_.revision(), kWatchIdDuplicate)};
        }
        watches_[hub_.add(store_, r.request)->value] = watch_id;
        return {200, {}, responder_.watch_created(store_.revision(), watch_id)};
    }
    HttpResponse serve(const WatchCancel& r) {
        return {200, {}, responder_.watch_cancelled(store_.revision(), r.watch_id)};
    }
    HttpResponse serve(const WatchProgress&) {
        return {200, {}, responder_.watch_progress(store_.revision())};
    }
    HttpResponse serve(const WatchNothing&) { return {}; }
    HttpResponse serve(const StatusCall&) {
        Status status;
        status.version = "3.4.23";
        status.db_size = status.db_size_in_use = 1;
        status.leader = status.raft_index = status.raft_term = status.raft_applied_index = 1;
        return responder_.status(store_.revision(), status);
    }
    HttpResponse serve(const HashCall&) { return responder_.hash(store_.revision(), 1); }
    HttpResponse serve(const DefragmentCall&) { return responder_.empty(); }
    HttpResponse serve(const MoveLeader&) { return responder_.empty(); }
    HttpResponse serve(const AlarmCall&) { return responder_.empty(); }
    HttpResponse serve(const SnapshotCall&) { return responder_.empty(); }
    HttpResponse serve(const SessionOpen&) { return run(store::SessionOpenRequest{}); }
    HttpResponse serve(const SessionClose&) { return responder_.empty(); }
    HttpResponse serve(const Authenticate&) { return refuse(kAuthNotEnabled); }
    HttpResponse serve(const Candidate&) { return {}; }
    HttpResponse serve(const MemberList&) {
        return responder_.members(
            {{.id = 1, .name = "default", .peer_urls = {"p"}, .client_urls = {"c"}, .learner = false}});
    }
    HttpResponse serve(const MemberAdd&) { return refuse(kMemberUrlsInvalid); }
    HttpResponse serve(const MemberRemove&) { return refuse(kMemberNotFound); }
    HttpResponse serve(const MemberUpdate&) { return refuse(kMemberNotFound); }
    HttpResponse serve(const MemberPromote&) { return refuse(kMemberNotFound); }

    store::Store store_;
    store::WatchHub hub_;
    store::LeaseClock clock_;
    store::Limits limits_;
    const Identity identity_{1, 2, 3};
    Responder responder_{identity_};
    Instant now_{1h};
    std::uint64_t index_ = 0;
    Call call_ = Call::kRange;
    std::map<std::uint64_t, std::int64_t> watches_;
};

// Replaces each cluster-specific value with "*", so that only its presence is compared.
void normalise(Json& value) {
    static const std::set<std::string> kOwn{"cluster_id", "member_id", "raft_term",  "raftTerm",
                                            "raftIndex",  "leader",    "dbSize",     "dbSizeInUse",
                                            "hash",       "peerURLs",  "clientURLs", "raftAppliedIndex"};
    if (value.is_array()) {
        for (Json& element : value)
            normalise(element);
    }
    if (!value.is_object()) return;
    if (value.contains("members")) value["members"][0]["ID"] = "*";
    // etcd orders leases by their remaining time, so their order is not compared.
    if (value.contains("leases")) {
        for (Json& lease : value["leases"]) {
            if (lease["ID"].get<std::string>().size() > 10) lease["ID"] = "*";
        }
        std::sort(value["leases"].begin(), value["leases"].end());
    }
    for (auto& [name, element] : value.items()) {
        if (kOwn.contains(name))
            element = "*";
        else if (name == "ID" && element.is_string() && element.get<std::string>().size() > 10)
            element = "*";
        else
            normalise(element);
    }
}

std::string request_text(const Json& request) {
    if (request.is_string()) return request;
    // One request is too long for golden.json. Only its size matters, so it is generated.
    return R"({"key":"Ymln","value":")" +
           std::string(request["value_bytes"].get<std::size_t>() / 3 * 4, 'A') + R"("})";
}

Json reply_to(Member& member, const Json& exchange, int& status) {
    std::vector<std::string> stream;
    const HttpResponse reply =
        member.ask(exchange["method"], exchange["path"], request_text(exchange["request"]), stream);
    status = reply.status;
    if (!exchange.contains("lines")) {
        return reply.content_type == "application/json" ? Json::parse(reply.body) : Json(reply.body);
    }
    Json lines = Json::array();
    for (const std::string& line : stream) {
        EXPECT_EQ(line.find('\n'), line.size() - 1) << "one line a message";
        lines.push_back(Json::parse(line));
        if (lines.size() == exchange["lines"]) break;
    }
    return lines;
}

bool about_json(const Json& expected) {
    return expected.is_object() && expected.contains("error") &&
           expected["error"].get<std::string>().rfind("etcdserver: ", 0) != 0;
}

TEST(Golden, RespondsAsEtcdDoes) {
    std::ifstream file(GOLDEN_FILE);
    ASSERT_TRUE(file) << GOLDEN_FILE;
    const Json golden = Json::parse(file);
    ASSERT_GE(golden["exchanges"].size(), 150U);
    Member member;
    std::size_t differences = 0;
    for (const Json& exchange : golden["exchanges"]) {
        SCOPED_TRACE(exchange["path"].get<std::string>() + " " + exchange["request"].dump().substr(0, 400));
        int status = 0;
        Json actual = reply_to(member, exchange, status);
        Json expected = exchange["answer"];
        if (exchange["request"].is_string() &&
            kDifferences.contains({exchange["path"], exchange["request"]})) {
            EXPECT_NE(status, exchange["status"]) << "no difference any more";
            ++differences;
            continue;
        }
        EXPECT_EQ(status, exchange["status"]);
        if (about_json(expected) && actual.is_object()) {
            EXPECT_EQ(actual.value("code", 0), expected["code"]);
            EXPECT_FALSE(actual.value("error", "").empty());
            EXPECT_EQ(actual.value("error", ""), actual.value("message", ""));
            continue;
        }
        normalise(actual);
        normalise(expected);
        EXPECT_EQ(actual, expected);
    }
    EXPECT_EQ(differences, kDifferences.size());
}

}  // namespace
}  // namespace outrider::api::golden_test
