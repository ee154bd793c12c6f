#include "proxy/telemetry/duplicates.h"

#include <cstdint>
#include <string>
#include <string_view>
#include <thread>
#include <utility>
#include <vector>

#include <gtest/gtest.h>

#include "proxy/telemetry/body_hash.h"
#include "proxy/telemetry/folded_path.h"

namespace outrider::proxy::duplicates_test {
namespace {
using namespace std::chrono_literals;

constexpr Instant kStart{1000s};

ObservedRequest post(std::uint64_t content, Duration at = 0s, std::string_view path = "/orders") {
    return {.route = "app",
            .method = "POST",
            .path = path,
            .content = chained_hash(content, "body"),
            .succeeded = true,
            .began = kStart + at,
            .ended = kStart + at};
}

std::string folded(std::string_view path) {
    FoldedPathBuffer buffer;
    return std::string(fold_ids(path, buffer));
}

TEST(Duplicates, FoldsIdsAndKeepsWords) {
    for (const char* path :
         {"/", "/orders/", "/api/v2/line-items", "/shop.v1.Orders/PlaceOrder", "/a//b.php"})
        EXPECT_EQ(folded(path), path);
    for (const char* id :
         {"7", "ord_7", "cus_NffrFeUfNV2Hib", "0b0e7c1e-52f4-4c2b-9d0e-6f1c3a8e5b77", "a@b.example",
          "QwErTyUiOpAs", "%C3%A4", "<b>", "\xff", "abcdefghijklmnopqrstuvwxyzabcdefg"})
        EXPECT_EQ(folded(std::string("/orders/").append(id).append("/pay")), "/orders/{id}/pay") << id;
}

TEST(Duplicates, BoundsAFoldedPath) {
    for (const char* piece : {"/", "/1", "/word"}) {
        std::string path;
        while (path.size() < 8000)
            path += piece;
        EXPECT_LE(folded(path).size(), 200u);
        EXPECT_TRUE(folded(path).ends_with(kFoldedId));
    }
}

TEST(Duplicates, BodyHashIsIndependentOfChunking) {
    const std::string body(3000, 'x');
    BodyHash hash;
    const auto value = [&](std::uint64_t seed, const std::vector<std::string_view>& slices) {
        hash.start(seed, "");
        hash.add(slices);
        return hash.finish();
    };
    const std::string_view all = body;
    EXPECT_EQ(value(1, {all}), value(1, {all.substr(0, 1), {}, all.substr(1, 700), all.substr(701)}));
    EXPECT_NE(value(1, {all}), value(1, {all.substr(1), "y"}));
    EXPECT_NE(value(1, {all}), value(2, {all}));
}

TEST(Duplicates, BodyHashCoversTheContentType) {
    const auto value = [](std::string_view content_type) {
        BodyHash hash;
        hash.start(1, content_type);
        return hash.finish();
    };
    EXPECT_NE(value("text/plain"), value("text/csv"));
    EXPECT_NE(value("multipart/form-data; boundary=a"), value("multipart/mixed; boundary=a"));
}

TEST(Duplicates, FormHashIsIndependentOfBoundary) {
    const auto value = [](const std::string& boundary, char letter, std::size_t step) {
        const std::string body =
            "--" + boundary + "\r\n\r\n" + std::string(5000, '\r') + letter + "\r\n--" + boundary + "--\r\n";
        BodyHash hash;
        hash.start(1, "multipart/form-data; boundary=" + boundary);
        for (std::size_t at = 0; at < body.size(); at += step)
            hash.add(std::array{std::string_view(body).substr(at, step)});
        EXPECT_EQ(hash.ends(),
                  body.substr(0, BodyHash::kEndBytes) + body.substr(body.size() - BodyHash::kEndBytes));
        return hash.finish();
    };
    for (const std::size_t step : {1U, 7U, 300U, 9000U}) {
        EXPECT_EQ(value("longer", 'x', step), value("a", 'x', 9000));
        EXPECT_NE(value("longer", 'y', step), value("a", 'x', 9000));
    }
}

TEST(Duplicates, NamesTheHeadersThatDifferUpToABound) {
    DuplicateObserver observer(1);
    for (std::uint64_t i = 0; i < 100; ++i) {
        const std::string name = std::string("X-").append(std::to_string(i));
        const ObservedField fields[] = {{.name = "Accept", .digest = chained_hash(0, "same")},
                                        {.name = "X-Try", .digest = chained_hash(i, "try")},
                                        {.name = name, .digest = chained_hash(i, name)}};
        ObservedRequest request = post(1);
        request.fields = fields;
        EXPECT_EQ(observer.record(request), i != 0);
    }
    const PathDuplicates path = observer.paths().at(0);
    EXPECT_EQ(path.passed(PassReason::kFieldDiffers), 99u);
    EXPECT_EQ(path.differing_fields.at("x-try"), 99u);
    EXPECT_FALSE(path.differing_fields.contains("accept"));
    EXPECT_EQ(path.differing_fields.size(), PathDuplicates::kNamesMax);
}

TEST(Duplicates, KeepsOnlyHarmlessNamesOfCookiesUpToABound) {
    DuplicateObserver observer(1);
    ObservedRequest request = post(1);
    request.cookies = "b=secret; secret; c2VjcmV0==; ${HOME}=1; \xff=1; a=1";
    observer.record(request);
    observer.record(request);
    EXPECT_EQ(observer.paths().at(0).cookies, (std::set<std::string>{"a", "b"}));
    std::string many;
    for (int i = 0; i < 100; ++i)
        many += std::to_string(i) + "=1;";
    request.cookies = many;
    observer.record(request);
    EXPECT_EQ(observer.paths().at(0).cookies.size(), PathDuplicates::kNamesMax);
}

TEST(Duplicates, TellsPollsFromClicksAndRetries) {
    const auto is_polled = [](int copies, Duration gap, Duration took, bool succeeded) {
        DuplicateObserver observer(1);
        for (std::uint64_t other = 2; other < 100; ++other)
            observer.record(post(other));
        for (int i = 0; i < copies; ++i) {
            ObservedRequest request = post(1, i * gap);
            request.ended += took;
            request.succeeded = succeeded;
            observer.record(request);
        }
        return observer.paths().at(0).is_polled();
    };
    EXPECT_TRUE(is_polled(4, 1s, 0s, true));
    EXPECT_TRUE(is_polled(4, 60s, 0s, true)) << "a slow poll";
    EXPECT_TRUE(is_polled(4, 300s, 300s, true)) << "a long poll";
    EXPECT_TRUE(is_polled(4, 15s, 30s, true)) << "the long polls of two tabs";
    EXPECT_TRUE(is_polled(200, 1s, 30s, true)) << "those of many workers";
    EXPECT_FALSE(is_polled(3, 1s, 0s, true));
    EXPECT_FALSE(is_polled(9, 1h, 0s, true)) << "a regular customer";
    EXPECT_FALSE(is_polled(9, 1s, 20s, true)) << "impatient clicks";
    EXPECT_FALSE(is_polled(9, 1s, 0s, false)) << "retries";
}

TEST(Duplicates, TtlStartsAtTheEndOfTheEarlierRequest) {
    DuplicateObserver observer(1);
    ObservedRequest slow = post(1);
    slow.ended += 30s;
    EXPECT_FALSE(observer.record(slow));
    EXPECT_TRUE(observer.record(post(1, 40s)));
    EXPECT_FALSE(observer.record(post(1, 50s + 1ns)));
    EXPECT_FALSE(observer.record(post(2, 51s)));
}

TEST(Duplicates, FindsAKeyAfterAnyTime) {
    DuplicateObserver observer(1);
    for (const auto& [at, duplicate] : {std::pair(0h, false), std::pair(5h, true)}) {
        ObservedRequest request = post(1, at);
        request.key = chained_hash(1, "key");
        EXPECT_EQ(observer.record(request), duplicate);
    }
    EXPECT_EQ(observer.paths().at(0).duplicates_with_key, 1u);
}

TEST(Duplicates, DeclinedRequestDoesNotStartATtl) {
    DuplicateObserver observer(1);
    const auto declined = [](Duration at) {
        ObservedRequest request = post(1, at);
        request.succeeded = false;
        request.declined = true;
        return request;
    };
    EXPECT_FALSE(observer.record(declined(0s)));
    EXPECT_FALSE(observer.record(post(1, 1s)));
    EXPECT_TRUE(observer.record(declined(2s)));
    EXPECT_FALSE(observer.record(declined(60s)));
    EXPECT_FALSE(observer.record(post(1, 61s)));
}

TEST(Duplicates, NewKeyAfterADeclinedRequestIsNotReported) {
    DuplicateObserver observer(1);
    for (const bool declined : {true, false}) {
        ObservedRequest request = post(1);
        request.key = chained_hash(1, declined ? "first" : "second");
        request.declined = declined;
        observer.record(request);
    }
    EXPECT_EQ(observer.paths().at(0).all_duplicates(), 0u);
}

TEST(Duplicates, ReportsWhetherBothRequestsSucceeded) {
    DuplicateObserver observer(1);
    for (const bool succeeded : {false, true, false, true}) {
        ObservedRequest request = post(1);
        request.succeeded = succeeded;
        observer.record(request);
    }
    EXPECT_EQ(observer.paths().at(0).duplicates, 3u);
    EXPECT_EQ(observer.paths().at(0).both_succeeded, 1u);
}

TEST(Duplicates, APathHasSeparateCountsForEachRouteMethodAndMode) {
    std::vector requests{post(1), post(2), post(3), post(4)};
    requests[1].route = "other";
    requests[2].method = "PATCH";
    requests[3].content_mode = true;
    DuplicateObserver observer(1);
    for (const ObservedRequest& request : requests) {
        observer.record(request);
        observer.record(request);
    }
    EXPECT_EQ(observer.paths().size(), requests.size());
}

TEST(Duplicates, AFullTableForgetsItsOldestDigests) {
    DuplicateObserver observer(1);
    constexpr std::uint64_t kMany = 8 * DuplicateObserver::kDigestsMax;
    for (std::uint64_t i = 0; i < kMany; ++i)
        ASSERT_FALSE(observer.record(post(i, Duration(i))));
    EXPECT_TRUE(observer.record(post(kMany - 100, 1s)));
    EXPECT_FALSE(observer.record(post(0, 1s)));
}

TEST(Duplicates, AFloodOfPathsLeavesThePathWithTheMostDuplicates) {
    DuplicateObserver observer(1);
    for (int i = 0; i < 3; ++i)
        observer.record(post(0));
    for (std::uint64_t i = 1; i < 4000; ++i) {
        std::string path = "/";
        for (std::uint64_t rest = i; rest != 0; rest /= 26)
            path += static_cast<char>('a' + rest % 26);
        observer.record(post(i, 0s, path));
        observer.record(post(i, 0s, path));
    }
    const std::vector<PathDuplicates> paths = observer.paths();
    EXPECT_EQ(paths.size(), DuplicateObserver::kPathsMax);
    EXPECT_EQ(paths.at(0).path, "/orders");
    EXPECT_EQ(paths.at(0).requests, 3u);
}

TEST(Duplicates, WorkersThatRaceFindEachDuplicateOnce) {
    DuplicateObserver observer(1);
    const auto work = [&] {
        for (std::uint64_t i = 0; i < 1000; ++i)
            observer.record(post(i));
    };
    std::thread other(work);
    work();
    EXPECT_LE(observer.paths().size(), 1u);
    other.join();
    EXPECT_EQ(observer.paths().at(0).requests, 2000u);
    EXPECT_EQ(observer.paths().at(0).duplicates, 1000u);
}

}  // namespace
}  // namespace outrider::proxy::duplicates_test
