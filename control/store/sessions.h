// The table of client sessions, which makes a retried command take effect once (Ongaro's thesis, section
// 6.3).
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

// Encodes a response for storage. The result is empty if the response is too large.
std::string encode_stored_response(const Response& response);
std::optional<Response> decode_stored_response(std::string_view bytes);

class SessionTable {
  public:
    struct Session {
        std::uint64_t sequence = 0;  // last command's; 0: none yet
        std::int64_t used_millis = 0;
        Revision revision;            // after the last command
        std::string stored_response;  // empty: too large
    };
    enum class DedupResult : std::uint8_t { kApply, kDuplicate, kStale, kUnknown };

    const std::map<SessionId, Session>& all() const { return sessions_; }

    bool open(SessionId id, std::int64_t now_millis);
    void close(SessionId id);
    // Classifies a command that carries a session.
    DedupResult check_duplicate(SessionId id, std::uint64_t sequence) const;
    Response replay(SessionId id) const;
    void record_response(SessionId id, std::uint64_t sequence, std::int64_t now_millis,
                         const Response& response);
    void expire(std::int64_t now_millis);
    // Restores a session from a snapshot.
    void restore(SessionId id, Session session);

  private:
    std::map<SessionId, Session> sessions_;
    std::set<std::pair<std::int64_t, SessionId>> by_use_;
};

}  // namespace outrider::store
