#include <gmock/gmock.h>

#include "control/kubernetes/responses.h"
#include "tests/base/resource_cap.h"

namespace outrider::kubernetes::limits_test {
namespace {

const Resource kSlices{"discovery.k8s.io", "endpointslices", "shop", "", "list, watch"};

TEST(KubernetesLimits, AReplyOfTinyValuesIsRefusedCheaply) {
    for (const std::string_view piece : {"[", "{},", "0,", R"({"":)"}) {
        const std::string body = R"({"items":[)" + repeated(piece, kResponseBytesMax / piece.size() - 16);
        const ResourceCap cap(24);
        EXPECT_THAT(decode_reply(kSlices, 200, body).failure, testing::HasSubstr("more than 500000 values"));
        EXPECT_EQ(decode_reply(kSlices, 500, body).status, 500);

        const std::string line = body.substr(0, kObjectBytesMax) + "\n";
        std::string_view unread = line;
        const auto event = WatchReader(kSlices).next(unread);
        EXPECT_TRUE(event && std::holds_alternative<WatchEnd>(*event));
    }
}

TEST(KubernetesLimits, AWatchEventMayHave4MiB) {
    const auto is_read = [](std::size_t bytes) {
        std::string line = R"({"type":"ADDED","object":{}})";
        line.resize(bytes, ' ');
        line += '\n';
        std::string_view unread = line;
        return std::holds_alternative<WatchEvent>(WatchReader(kSlices).next(unread).value());
    };
    EXPECT_TRUE(is_read(4 << 20));
    EXPECT_FALSE(is_read((4 << 20) + 1));
}

TEST(KubernetesLimits, AListOfTenThousandPodsIsDecodedInBoundedMemory) {
    const std::string_view pod = R"({"addresses":["10.0.0.1"],"nodeName":"node","zone":"a",)"
                                 R"("conditions":{"ready":true,"serving":true,"terminating":false},)"
                                 R"("targetRef":{"kind":"Pod","namespace":"shop","name":"p","uid":"u"}},)";
    const std::string body = R"({"items":[{"endpoints":[)" + repeated(pod, 10'000) + "{}]}]}";
    const ResourceCap cap(48);
    EXPECT_EQ(decode_reply(kSlices, 200, body).failure, "");
}

}  // namespace
}  // namespace outrider::kubernetes::limits_test
