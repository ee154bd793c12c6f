// Runs the engine of a local store without its thread, on a disk and a clock that the test controls.
#pragma once

#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "base/wal/files.h"
#include "filters/idempotency/stores/local/engine.h"

namespace outrider::idempotency::test {

inline Digest digest(std::uint64_t number) {
    return key_digest({}, "engine", std::to_string(number));
}

inline std::shared_ptr<const StoredResponse> response(std::string body) {
    return std::make_shared<const StoredResponse>(StoredResponse{"h: v\r\n", std::move(body)});
}

// Returns the reply's claim result if that is a V, and otherwise null.
template <typename V>
const V* result_in(const Reply& reply) {
    const auto* result = std::get_if<ClaimResult>(&reply.what);
    return result != nullptr ? std::get_if<V>(result) : nullptr;
}

// stop() and start() simulate a restart between two rounds: the memory is lost, and the disk stays.
class EngineOnDisk {
  public:
    explicit EngineOnDisk(wal::FileSystem& files) : files_(files) {
        settings.name = "test";
        settings.kind = config::StoreKind::kLog;
        settings.path = "/log";
    }

    config::StoreSettings settings;

    // The true time, and the wall clock's offset from it.
    Duration time{std::chrono::hours(1000)};
    Duration wall_error{};

    // The sum of the delays that the engine has requested.
    Duration delayed{};

    Counter errors;
    std::optional<Bytes> memory_limit;
    std::function<std::optional<Volume>()> measure_volume;
    std::uint64_t pack_bytes = Archiver::kFileBytesMax;
    std::uint64_t segment_bytes = 16 << 10;

    // Opens the engine. Returns the error's message, or "" on success.
    std::string start() {
        auto opened =
            LocalEngine::open(settings, {.files = &files_,
                                         .clock = [this] { return Instant(time); },
                                         .wall =
                                             [this] {
                                                 using std::chrono::microseconds;
                                                 return WallTime{(time + wall_error) / microseconds(1)};
                                             },
                                         .secret = 5,
                                         .delay = [this](Duration d) { delayed += d; },
                                         .metrics = {.errors = &errors},
                                         .memory_limit = memory_limit,
                                         .measure_volume = measure_volume,
                                         .pack_bytes_max = pack_bytes,
                                         .segment_bytes_max = segment_bytes});
        if (!opened) return opened.error().message;
        engine = std::move(*opened);
        return {};
    }

    void stop() { engine.reset(); }

    std::vector<Reply> round(std::vector<Command> commands) {
        std::vector<Reply> replies;
        std::size_t taken = 0;
        do {
            taken += engine->round(std::span(commands).subspan(taken), replies);
            engine->maintain();
        } while (taken < commands.size());
        return replies;
    }

    // Runs one command, which must get its reply at once.
    Reply one(Command command) {
        std::vector<Command> commands;
        commands.push_back(std::move(command));
        auto replies = round(std::move(commands));
        require(replies.size() == 1, "one command has one reply");
        return std::move(replies[0]);
    }

    // Claims the key with this number.
    Reply ask(std::uint64_t key, std::uint32_t slot = 0) {
        const KeyLabel label{"payments", "order-" + std::to_string(key), "id"};
        return one(
            {{1, slot},
             ClaimCommand{
                 {digest(key), digest(99), digest(key), {}, label}, policy, {++last_token}, Instant(time)}});
    }

    // Reports the outcome of the request that owns the key.
    Reply tell(std::uint64_t key, const Owner& owner, Report report) {
        return one({{1, 0}, SettleCommand{digest(key), owner, std::move(report)}});
    }

    // Advances the time by `d`, and runs a round at each of the engine's deadlines.
    void pass_time(Duration d) {
        const Instant end = Instant(time + d);
        for (int i = 0; i < 100'000; ++i) {
            const auto due = engine->next_due();
            if (!due || *due > end) break;
            if (*due > Instant(time)) time = due->time_since_epoch();
            round({});
        }
        time = end.time_since_epoch();
        round({});
    }

    IdempotencyPolicy policy{.ttl = std::chrono::hours(1), .attempt = std::chrono::seconds(30)};
    std::uint64_t last_token = 0;
    std::unique_ptr<LocalEngine> engine;

  private:
    wal::FileSystem& files_;
};

}  // namespace outrider::idempotency::test
