// The keys of a log store that are done and have left the memory. They lie in packs (local/pack_format.h),
// which a filter in memory finds (local/pack_filter.h). It runs on the store's thread, and blocks.
//
// Only final keys come here, so no entry hides another, and no file is ever copied. A pack is deleted when
// its last key has expired. A full store deletes a pack's file of responses.
//
// The archive has a clock of its own, which never steps. A step of the wall clock changes only an offset.
//
// Errors
//   * A key that is in an index, but cannot be read, is not taken for absent. After an error of the disk its
//     request gets a Conflict that invites a retry: StoreFailed would let on_store_error forward it.
//   * A damaged entry gives OutcomeUnknown, and a damaged response gives Conflict. An empty file with the
//     suffix ".damaged" carries the alert.
//   * A missing or damaged index is rebuilt. A key is lost only if its entry is damaged too.
//   * Without the file "archive" all indexes are rebuilt, and the clock goes on from the last claim.
//   * A load fails while any pack is unreadable, since that pack may have any key. The others still expire.
//   * A failed load, write or deletion is retried. problem() describes it meanwhile.
#pragma once

#include <cstdint>
#include <deque>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/log_throttle.h"
#include "filters/idempotency/local/pack_files.h"
#include "filters/idempotency/local/pack_filter.h"
#include "filters/idempotency/rules/table.h"
#include "filters/idempotency/store.h"

namespace outrider::idempotency {

struct ArchivedKey {
    Digest id;
    KeyState state;  // without its response
    std::optional<ResponsePlace> response;
    std::uint64_t pack_id = 0;
    std::uint64_t offset = 0;
};

class Archive {
  public:
    static constexpr Duration kRetryInterval = std::chrono::seconds(1);
    static constexpr Duration kClockStep = std::chrono::seconds(1);  // smaller steps are ignored
    static constexpr std::string_view kCursorPrefix = "pack-";

    struct Options {
        std::string store;  // its name, for messages
        std::string directory;
        Bytes max_memory;
        std::optional<Bytes> memory_limit;  // of the process
        Bytes memory_in_use;                // without this store
        Counter* errors = nullptr;
    };
    struct Totals {
        // An expired or forgotten key counts until its pack is deleted.
        std::uint64_t keys = 0;
        std::uint64_t keys_bytes = 0;  // with the indexes
        std::uint64_t responses_bytes = 0;
        std::uint64_t garbage_bytes = 0;  // about to be deleted
        Instant first_claim = Instant::max();
        Instant first_expiry = Instant::max();  // of a whole pack
        Instant last_expiry = Instant::min();
        EarlyLoss lost_responses;

        std::uint64_t bytes() const { return keys_bytes + responses_bytes; }
    };
    struct Page {
        std::vector<ArchivedKey> keys;
        std::string cursor;
    };

    // `files` must outlive the archive.
    Archive(wal::FileSystem& files, Options options);

    // Loads the archive, follows the wall clock, and deletes a few files that are no longer needed.
    void maintain(const ClockAnchor& now);
    // The time may be in the past.
    std::optional<Instant> next_due() const;
    bool loaded() const { return loaded_; }
    const std::string& problem() const { return problem_.empty() ? read_problem_ : problem_; }
    const Totals& totals() const { return totals_; }
    std::uint64_t memory_bytes() const;
    std::size_t room_for_packs() const { return filter_.free_slots(); }

    // Returns nullopt if the archive has neither the request's key nor a holder of its operation.
    std::optional<ClaimResult> result_for(const Arrival& arrival, const IdempotencyPolicy& policy);
    // Returns the live entries, those with a response first. A key has several only after a failure.
    Result<std::vector<ArchivedKey>> find(const Digest& digest, Instant now, PackSection section = kByKey);
    // Returns an empty string if there is nothing to list.
    std::string first_cursor() const;
    // Reads a part of one pack.
    Result<Page> list(const KeyQuery& query, Instant now);

    // Prepares the writing of packs. Returns false if that must wait.
    bool begin_writing(Instant now);
    // Records in packs must have their times from this anchor.
    const ClockAnchor& anchor() const { return anchor_; }
    // Any thread may write the pack. add() must then get the result.
    PackFiles new_pack() const { return files_of(files_.random()); }
    void add(std::uint64_t pack_id, const Result<PackIndex>& written, Instant now);
    // Gives up the oldest responses until totals().bytes() is at most `bytes_max`, or only keys are left.
    void shrink_to(std::uint64_t bytes_max);
    // The key is durably absent on success.
    Result<void> forget(const Digest& key, Instant now);

  private:
    struct Pack {
        PackSummary summary;
        PackFilter::Slot slot = 0;
        bool has_responses = true;
        bool damage_reported = false;
        bool loss_reported = false;
    };
    struct Garbage {
        std::string path;
        std::uint64_t bytes = 0;
    };
    struct CachedSection {
        std::uint64_t pack_id = 0;
        PackSection section{};
        IndexWords words;
    };
    struct SharedResponse {
        std::uint64_t pack_id = 0;
        std::uint64_t offset = 0;  // of its entry
        std::weak_ptr<const StoredResponse> response;
    };

    // archive.cc has these.
    Result<void> load(const ClockAnchor& now);
    Result<void> load_summaries();
    Result<void> load_summary(std::uint64_t pack_id, const std::vector<std::string>& sorted_names);
    Result<void> load_filter();
    void follow_wall_clock(const ClockAnchor& now);
    Result<void> save_head();
    void expire(Instant now);
    void discard(std::uint64_t pack_id, const Pack& pack);
    Result<void> delete_garbage(std::size_t files_max);
    void count();
    void fail(const Error& error, Instant now);
    void report(const Error& error, Instant now);
    Instant instant_of(std::uint64_t micros) const;
    PackFiles files_of(std::uint64_t pack_id) const;

    // archive_read.cc has these.
    Result<PackIndex> rebuild_index(std::uint64_t pack_id, const Error& cause);
    Result<IndexWords> read_section(std::uint64_t pack_id, PackSection section);
    Result<std::vector<std::uint64_t>> offsets_in(std::uint64_t pack_id, PackSection section,
                                                  std::optional<std::uint64_t> hash);
    Result<std::optional<ArchivedKey>> read_key(std::uint64_t pack_id, std::uint64_t offset, Instant now);
    Result<std::shared_ptr<const StoredResponse>> read_response(const ArchivedKey& key);
    void note_damage(std::uint64_t pack_id, std::string_view suffix, const Error& error);

    wal::FileSystem& files_;
    const Options options_;
    bool loaded_ = false;
    ArchiveHead head_;
    bool head_saved_ = false;
    std::optional<Instant> lower_offset_at_;
    ClockAnchor anchor_;
    std::map<std::uint64_t, Pack> packs_;
    PackFilter filter_;
    Totals totals_;
    std::deque<Garbage> garbage_;
    std::deque<CachedSection> cached_;
    // Concurrent retries of one key share its response, so that they cannot fill the memory with copies.
    std::deque<SharedResponse> shared_;
    std::string problem_;
    Instant retry_at_ = Instant::min();
    std::string read_problem_;
    Instant read_failed_at_{};
    LogThrottle error_log_;
};

}  // namespace outrider::idempotency
