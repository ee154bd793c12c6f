// Collects the errors and warnings about a configuration file in any order, and returns them in file order. A
// key is named by its dotted path, such as "route[2].match.host".
//
// Invariants:
//   * Each reason and key fits on one printable line: control bytes are written as \xNN.
//   * At most kDiagnosticsMax are kept. One more diagnostic then reports the overflow.
//   * The position of every key that was read is recorded. This lets the checks that span tables, which see
//     only Settings, still report a line number.
#pragma once

#include <cstddef>
#include <cstdint>
#include <map>
#include <string>
#include <string_view>
#include <vector>

namespace outrider::config {

inline constexpr std::size_t kDiagnosticsMax = 1000;

// A place in a file. Line and column count from 1. {0, 0} means no position and is never printed.
struct Position {
    unsigned line = 0;
    unsigned column = 0;
    friend auto operator<=>(const Position&, const Position&) = default;
};

// One error or warning. An error prevents the use of the file, and a warning does not.
struct Diagnostic {
    enum class Severity : std::uint8_t { kError, kWarning };
    Severity severity = Severity::kError;
    std::string file;

    // Lines and columns count from 1, and columns count characters. Both are 0 if the diagnostic is about the
    // whole file, such as an unreadable one.
    unsigned line = 0;
    unsigned column = 0;

    std::string key;  // empty for syntax errors
    std::string reason;

    // True if the error is that this version of outrider does not know the key.
    bool unknown_key = false;

    // Names the safety check (config/safety_checks.h) whose failure this error reports. Empty for other
    // diagnostics.
    std::string safety_check{};
};

// Returns one printable line: "file:line:col: key: reason" or "file:line:col: warning: key: reason".
std::string to_string(const Diagnostic& diagnostic);

class Diagnostics {
  public:
    // `file` is the name that each diagnostic shows. The file is never opened.
    explicit Diagnostics(std::string file) : file_(std::move(file)) {}

    // These two add a diagnostic at the given position. `key` is empty if no key is at fault.
    void error(Position at, std::string_view key, std::string_view reason);
    void warning(Position at, std::string_view key, std::string_view reason);

    // Reports the error "unknown key", followed by `hint`.
    void unknown_key(Position at, std::string_view key, const std::string& hint);

    // Adds an error at position_of(key), which the operator can override with `--allow CHECK`.
    void lost_safety_check(std::string_view key, std::string_view reason, std::string_view safety_check);

    // Adds an error at position_of(key) about a *hazard*: a setting that can be served, but that exposes what
    // it should protect. Earlier releases accepted such settings, so a committed config version may have one.
    void hazard(std::string_view key, std::string_view reason);

    // Makes hazard() append to `out` instead, up to kDiagnosticsMax. Those hazards do not count as errors.
    void tolerate_hazards(std::vector<Diagnostic>& out) { tolerated_ = &out; }

    bool has_errors() const { return errors_ > 0; }

    // Returns whether further diagnostics would be dropped. A dropped error still counts in has_errors().
    bool full() const { return list_.size() >= kDiagnosticsMax; }

    // Records the position of a dotted key ("route[2].match.host").
    void locate(std::string key, Position at) { positions_.insert_or_assign(std::move(key), at); }

    // Returns the position of the key, or else of its nearest enclosing table in the file, or else 1:1.
    Position position_of(std::string_view key) const;

    // Returns whether locate() has recorded the key, which means that the file sets the key.
    bool located(std::string_view key) const { return positions_.find(key) != positions_.end(); }

    // These two report at position_of(key).
    void error(std::string_view key, std::string_view reason) { error(position_of(key), key, reason); }
    void warning(std::string_view key, std::string_view reason) { warning(position_of(key), key, reason); }

    // Returns the diagnostics in file order, and resets has_errors(). The recorded positions stay.
    std::vector<Diagnostic> take();

  private:
    void add(Diagnostic::Severity severity, Position at, std::string_view key, std::string_view reason);

    std::string file_;
    std::vector<Diagnostic> list_;
    std::map<std::string, Position, std::less<>> positions_;
    std::vector<Diagnostic>* tolerated_ = nullptr;
    std::size_t errors_ = 0;
    bool overflowed_ = false;
};

// Formats a key for a dotted path: bare where TOML allows it, else in quotes.
std::string key_text(std::string_view key);

// Returns the path of an array's element, counted from 1: indexed("route", 1) is "route[2]".
std::string indexed(std::string_view path, std::size_t index);

// Prepares a user's text for a message. Control bytes are escaped, and "..." replaces all after 80 bytes.
std::string printable(std::string_view text);

// Returns printable(text) in single quotes.
std::string in_quotes(std::string_view text);

}  // namespace outrider::config
