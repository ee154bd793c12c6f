// The parameters of one simulated run of cluster.h: its nodes, clocks, network, disks, clients and faults.
// They are drawn from the seed, so each seed tests a different mix.
#pragma once

#include <cstdint>

#include "base/random.h"
#include "base/time.h"
#include "control/raft/options.h"

namespace outrider::sim {

struct Profile {
    std::uint64_t founders = 3;
    std::uint64_t members_max = 3;
    raft::Options options;

    // Faults are injected for this long. Then everything heals, and all unfinished work must complete.
    Duration duration{};

    // The rate of each clock differs from the true rate by at most this fraction.
    double clock_rate_error = 0;

    Duration delay_min{}, delay_max{};

    // The probabilities that a message is delayed by up to two election timeouts, lost, or duplicated.
    double late = 0;
    double loss = 0, duplicate = 0;

    Duration sync_min{}, sync_max{};

    // The probability that a sync fails, which stops its node.
    double sync_error = 0;

    std::uint64_t clients = 3;

    // The longest pause between two requests of a client.
    Duration think_max{};

    std::uint64_t read_percent = 50;
    std::size_t chunk_bytes = 64;

    // A node keeps old revisions for this long.
    Duration history = std::chrono::hours(1);

    // A node makes a snapshot after this many entries.
    std::uint64_t snapshot_entries = 0;

    // The numbers of WatchClient and LeaseClient objects. Profile::drawn() has none.
    std::uint64_t watchers = 0;
    std::uint64_t holders = 0;

    // If true, each lease holder uses only one node, its home, and waits longer for that node.
    bool holders_at_home = false;

    // If this is above 0, each holder has a different home, and waits at least this long after a renewal.
    Duration home_silence{};

    std::uint64_t value_bytes = 0;

    // The number of compactions per thousand writes.
    std::uint64_t compact_per_mille = 0;

    // The probability that a reply or a watch's batch is lost with its connection.
    double reply_loss = 0;

    // A watch is disconnected after at most this time.
    Duration watch_break{};

    // The probability that a watcher stops reading for a while after a batch.
    double watch_slow = 0;

    Duration progress_every{};

    // The limits of each node's store::WatchHub.
    std::size_t batch_bytes = 0, scan_max = 0;

    // If true, sessions sometimes age at once, so that the store forgets them.
    bool sessions_age = false;

    // The mean time between two faults.
    Duration fault_interval{};

    Duration pause_min{}, pause_max{};
    bool pause_leaders = false;

    // The weights with which the kinds of fault are drawn (faults.cc).
    std::uint64_t partition = 0, one_way = 0, heal = 0, crash = 0, crash_all = 0, pause = 0, transfer = 0,
                  membership = 0, burst = 0, stall = 0, reset = 0;

    // Returns a random profile that stresses consensus.
    static Profile drawn(Random& random);

    // Returns a random profile that also has watchers, lease holders and compactions.
    static Profile drawn_key_space(Random& random);

    // Returns three nodes with production's timeouts and no faults, to measure the simulator's speed.
    static Profile calm();
};

}  // namespace outrider::sim
