// The table of client sessions, which makes a retried command take effect once (Ongaro's
// thesis, section 6.3).
//
// A session's id is the log index of the command that opened it, so ids are never reused. A command in an
// unknown session is always refused: a retry can fail, but never takes effect twice. A client has one command
// in flight per session. It numbers commands from 1 and retries each with the same number until it gets a
// response. Each session stores its newest response, encoded, up to kStoredResponseBytesMax.
//
// At most kSessionsMax sessions are open. A session expires after kSessionIdleMillis without use. Idleness is
// measured in the store's time, which SessionsAgeRequest advances, so every member drops a session at the
// same entry. For the same reason these bounds are constants of the format, not settings.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <utility>

#include "control/store/types.h"

namespace outrider::store {

inline constexpr std::size_t kSessionsMax = 16'384;
inline constexpr std::int64_t kSessionIdleMillis = 3'600'000;
inline constexpr std::size_t kStoredResponseBytesMax = 4'096;

// Encodes a response for storage. Returns "" if the result would exceed kStoredResponseBytesMax.
std::string encode_stored_response(const Response& response);

// Reverses encode_stored_response(). Returns nothing if `bytes` is empty or malformed.
std::optional<Response> decode_stored_response(std::string_view bytes);

class SessionTable {
  public:
    struct Session {
        // The sequence number of the last applied command, or 0 before the first one.
        std::uint64_t sequence = 0;

        // The store's time at the last use.
        std::int64_t used_millis = 0;

        // The store's revision after the last command.
        Revision revision;

        // The encoded response to the last command. It is empty if the response was too large.
        std::string stored_response;
    };

    enum class DedupResult : std::uint8_t {
        kApply,      // a new command
        kDuplicate,  // retries the last command
        kStale,      // precedes the last command
        kUnknown,    // the session is not open
    };

    const std::map<SessionId, Session>& all() const { return sessions_; }

    // Opens a session at the store's time `now_millis`. Returns false if kSessionsMax sessions are open.
    bool open(SessionId id, std::int64_t now_millis);

    // Closes a session. An unknown id is ignored.
    void close(SessionId id);

    // Decides whether the command with this sequence number may be applied. It changes nothing.
    DedupResult check_duplicate(SessionId id, std::uint64_t sequence) const;

    // Returns the stored response after kDuplicate. Its status is kSessionResponseGone if it was too
    // large to store.
    Response replay(SessionId id) const;

    // Stores the response to an applied command, and marks the session as used.
    void record_response(SessionId id, std::uint64_t sequence, std::int64_t now_millis,
                         const Response& response);

    // Closes the sessions that have been idle for more than kSessionIdleMillis.
    void expire(std::int64_t now_millis);

    // Restores a session from a snapshot.
    void restore(SessionId id, Session session);

  private:
    std::map<SessionId, Session> sessions_;

    // Orders the sessions by `used_millis`, for expire().
    std::set<std::pair<std::int64_t, SessionId>> by_use_;
};

}  // namespace outrider::store
