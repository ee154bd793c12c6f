#include "config/text/diagnostics.h"

#include <algorithm>
#include <tuple>
#include <utility>

#include "base/bytes.h"
#include "base/printable.h"

namespace outrider::config {
namespace {

constexpr std::size_t kQuotedMax = 80;

}  // namespace

std::string key_text(std::string_view key) {
    const bool bare = !key.empty() && std::all_of(key.begin(), key.end(), [](char c) {
        return ascii_letter(c) || ascii_digit(c) || c == '_' || c == '-';
    });
    return bare ? std::string(key) : "\"" + printable(key) + "\"";
}

std::string indexed(std::string_view path, std::size_t index) {
    return std::string(path) + "[" + std::to_string(index + 1) + "]";
}

std::string printable(std::string_view text) {
    return printable_text(text, kQuotedMax);
}

std::string in_quotes(std::string_view text) {
    return "'" + printable(text) + "'";
}

std::string to_string(const Diagnostic& diagnostic) {
    std::string out = diagnostic.file;
    if (diagnostic.line > 0)
        out += ":" + std::to_string(diagnostic.line) + ":" + std::to_string(diagnostic.column);
    out += ": ";
    if (diagnostic.severity == Diagnostic::Severity::kWarning) out += "warning: ";
    if (!diagnostic.key.empty()) out += diagnostic.key + ": ";
    return printable_text(out + diagnostic.reason);
}

void Diagnostics::error(Position at, std::string_view key, std::string_view reason) {
    add(Diagnostic::Severity::kError, at, key, reason);
}

void Diagnostics::warning(Position at, std::string_view key, std::string_view reason) {
    add(Diagnostic::Severity::kWarning, at, key, reason);
}

void Diagnostics::unknown_key(Position at, std::string_view key, const std::string& hint) {
    error(at, key, "unknown key" + hint);
    if (!overflowed_) list_.back().unknown_key = true;
}

void Diagnostics::lost_safety_check(std::string_view key, std::string_view reason,
                                    std::string_view safety_check) {
    error(key, reason);
    if (!overflowed_) list_.back().safety_check = safety_check;
}

void Diagnostics::hazard(std::string_view key, std::string_view reason) {
    if (tolerated_ == nullptr) {
        error(key, reason);
    } else if (tolerated_->size() < kDiagnosticsMax) {
        Diagnostics alone(file_);
        alone.error(position_of(key), key, reason);
        tolerated_->push_back(alone.take().front());
    }
}

void Diagnostics::add(Diagnostic::Severity severity, Position at, std::string_view key,
                      std::string_view reason) {
    if (severity == Diagnostic::Severity::kError) ++errors_;
    if (list_.size() >= kDiagnosticsMax) {
        overflowed_ = true;
        return;
    }

    list_.push_back({.severity = severity,
                     .file = file_,
                     .line = at.line,
                     .column = at.column,
                     .key = printable_text(key),
                     .reason = printable_text(reason)});
}

Position Diagnostics::position_of(std::string_view key) const {
    while (!key.empty()) {
        if (const auto it = positions_.find(key); it != positions_.end()) return it->second;
        const std::size_t cut = key.find_last_of(".[");
        key = key.substr(0, cut == std::string_view::npos ? 0 : cut);
    }
    return {1, 1};
}

std::vector<Diagnostic> Diagnostics::take() {
    std::stable_sort(list_.begin(), list_.end(), [](const Diagnostic& a, const Diagnostic& b) {
        return std::tie(a.line, a.column) < std::tie(b.line, b.column);
    });

    if (overflowed_) {
        const Diagnostic& last = list_.back();
        list_.push_back(
            {.severity = errors_ > 0 ? Diagnostic::Severity::kError : Diagnostic::Severity::kWarning,
             .file = file_,
             .line = last.line,
             .column = last.column,
             .key = "",
             .reason = "too many problems; only the first " + std::to_string(kDiagnosticsMax) +
                       " found are listed"});
    }

    errors_ = 0;
    overflowed_ = false;
    return std::exchange(list_, {});
}

}  // namespace outrider::config
