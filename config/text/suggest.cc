#include "config/text/suggest.h"

#include <algorithm>
#include <array>
#include <limits>
#include <span>

#include "base/bytes.h"

namespace outrider::config {
namespace {

constexpr std::size_t kWordMax = 64;
constexpr std::size_t kPrefixMin = 3;
constexpr std::size_t kInfiniteDistance = std::numeric_limits<std::size_t>::max();

constexpr std::size_t kEditsMax = 3;

// Normalizes a character for comparison, ignoring case and the difference between '-' and '_'.
char folded(char c) {
    return c == '-' ? '_' : ascii_lower(c);
}

std::string folded(std::string_view word) {
    std::string out(word);
    std::transform(out.begin(), out.end(), out.begin(), [](char c) { return folded(c); });
    return out;
}

bool begins_with(std::string_view candidate, std::string_view wanted) {
    return candidate.size() >= wanted.size() && std::equal(wanted.begin(), wanted.end(), candidate.begin(),
                                                           [](char a, char b) { return a == folded(b); });
}

// Splits a name into lowercase, singular words, each between underscores. For example, "maxRetries" becomes
// "_max_retry_".
std::string words_of(std::string_view name) {
    const auto is_upper = [](char c) { return c != ascii_lower(c); };
    std::string separated;
    for (std::size_t i = 0; i < name.size(); ++i) {
        if (i > 0 && is_upper(name[i]) && ascii_letter(name[i - 1]) && !is_upper(name[i - 1]))
            separated += '_';
        separated += folded(name[i]);
    }

    std::string out = "_";
    for (std::string_view rest = separated; !rest.empty();) {
        std::string word(take_until(rest, '_'));
        if (word.ends_with("ies")) {
            word.replace(word.size() - 3, 3, "y");
        } else if (word.ends_with("sses")) {
            word.resize(word.size() - 2);
        } else if (word.ends_with('s') && !word.ends_with("ss") && word != "https") {
            word.pop_back();
        }
        if (!word.empty()) out += word + '_';
    }
    return out;
}

// Maps a setting or a value of other proxies to its name in Outrider. Cases that need more advice than a name
// are in setting_topics_table.cc.
struct Synonym {
    std::string_view theirs;
    std::string_view ours;
};
constexpr Synonym kSynonyms[] = {{"retries", "attempts"},
                                 {"num_retries", "attempts"},
                                 {"max_retries", "attempts"},
                                 {"bind", "listen"},
                                 {"port", "listen"},
                                 {"address", "listen"},
                                 {"frontend", "listener"},
                                 {"server", "listener"},
                                 {"upstream", "cluster"},
                                 {"backend", "cluster"},
                                 {"service", "cluster"},
                                 {"location", "route"},
                                 {"upstreams", "endpoints"},
                                 {"backends", "endpoints"},
                                 {"servers", "endpoints"},
                                 {"hosts", "endpoints"},
                                 {"addresses", "endpoints"},
                                 {"prefix", "path_prefix"},
                                 {"expires", "ttl"},
                                 {"expiry", "ttl"},
                                 {"key_ttl", "ttl"},
                                 {"key_header", "header"},
                                 {"retries", "retry"},
                                 {"dsn", "url"},
                                 {"dir", "path"},
                                 {"directory", "path"},
                                 {"type", "kind"},
                                 {"health_check", "health"},
                                 {"healthcheck", "health"},
                                 {"lb_policy", "balance"},
                                 {"algorithm", "balance"},
                                 {"request_timeout", "timeout"}};

// These synonyms are for values, in settings that take one of a fixed set of words.
constexpr Synonym kValueSynonyms[] = {{"at_most_once", "reject"},
                                      {"at_least_once", "reexecute"},
                                      {"fail_open", "forward"},
                                      {"open", "forward"},
                                      {"fail_closed", "reject"},
                                      {"closed", "reject"},
                                      {"reject", "conflict"},
                                      {"mtls", "mutual"},
                                      {"on", "public"},
                                      {"true", "public"},
                                      {"https", "public"},
                                      {"simple", "public"},
                                      {"grpc", "http2"},
                                      {"h2", "http2"},
                                      {"h2c", "http2"},
                                      {"http/1.1", "http1"},
                                      {"leastconn", "least-request"},
                                      {"least_conn", "least-request"},
                                      {"least_connections", "least-request"},
                                      {"ip_hash", "maglev"},
                                      {"hash", "maglev"},
                                      {"ring_hash", "maglev"},
                                      {"consistent_hash", "maglev"},
                                      {"sticky", "maglev"},
                                      {"file", "log"},
                                      {"disk", "log"},
                                      {"local", "log"},
                                      {"valkey", "redis"},
                                      {"always", "group"},
                                      {"etcd", "control"},
                                      {"k8s", "kubernetes"}};

const std::string* synonym_in(std::span<const Synonym> synonyms, std::string_view word,
                              const std::vector<std::string>& known) {
    const std::string wanted = folded(word);
    for (const Synonym& synonym : synonyms) {
        if (synonym.theirs != wanted) continue;
        const auto found = std::find(known.begin(), known.end(), synonym.ours);
        if (found != known.end()) return &*found;
    }
    return nullptr;
}

}  // namespace

bool same_words(std::string_view a, std::string_view b) {
    const auto letters = [](std::string_view name) {
        std::string words = words_of(name);
        std::erase(words, '_');
        return words;
    };
    return a.size() <= kWordMax && b.size() <= kWordMax && letters(a) == letters(b);
}

bool has_words(std::string_view name, std::string_view part) {
    if (name.size() > kWordMax || part.size() > kWordMax) return false;
    const std::string wanted = words_of(part);
    return wanted != "_" && words_of(name).find(wanted) != std::string::npos;
}

const std::string* find_synonym(std::string_view word, const std::vector<std::string>& known) {
    const std::string* const setting = synonym_in(kSynonyms, word, known);
    return setting != nullptr ? setting : synonym_in(kValueSynonyms, word, known);
}

std::size_t edit_distance(std::string_view a, std::string_view b) {
    if (a.size() > kWordMax || b.size() > kWordMax) return kInfiniteDistance;

    using Row = std::array<std::size_t, kWordMax + 1>;
    Row before_last{};
    Row last{};
    Row current{};
    for (std::size_t j = 0; j <= b.size(); ++j)
        last[j] = j;

    for (std::size_t i = 1; i <= a.size(); ++i) {
        current[0] = i;
        for (std::size_t j = 1; j <= b.size(); ++j) {
            const std::size_t cost = a[i - 1] == b[j - 1] ? 0 : 1;
            current[j] = std::min({last[j] + 1, current[j - 1] + 1, last[j - 1] + cost});
            if (i > 1 && j > 1 && a[i - 1] == b[j - 2] && a[i - 2] == b[j - 1]) {
                current[j] = std::min(current[j], before_last[j - 2] + 1);
            }
        }
        before_last = last;
        last = current;
    }
    return last[b.size()];
}

std::string did_you_mean(std::string_view word, const std::vector<std::string>& known) {
    if (word.size() > kWordMax) return "";

    const std::string wanted = folded(word);
    const std::string* best = nullptr;
    std::size_t best_distance = kInfiniteDistance;
    std::size_t compared = 0;
    for (const std::string& candidate : known) {
        const bool is_prefix = wanted.size() >= kPrefixMin && begins_with(candidate, wanted);
        const std::size_t longer = std::max(wanted.size(), candidate.size());
        // The lengths alone differ by more than the allowed edits.
        if (!is_prefix && longer - std::min(wanted.size(), candidate.size()) > kEditsMax) continue;
        ++compared;
        if (compared > kComparedMax) break;

        const std::size_t distance = edit_distance(wanted, folded(candidate));
        const std::size_t limit = std::clamp<std::size_t>(longer / 3, 1, kEditsMax);
        if ((distance <= limit || is_prefix) && distance < best_distance) {
            best = &candidate;
            best_distance = distance;
        }
    }

    if (best == nullptr) best = find_synonym(wanted, known);
    return best == nullptr ? "" : " (did you mean '" + *best + "'?)";
}

}  // namespace outrider::config
