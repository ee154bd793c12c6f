// Keeps a tls::Identity up to date with its PEM files: a certificate, a key and the trusted roots, or the
// roots alone. Only the main thread uses this file.
//
// The files are read every kReloadInterval, and their contents are compared. Unlike a file watch, that also
// works for mounted volumes, which swap a directory behind a symlink.
//
// Invariant: changed files take effect together or not at all. While they are unusable, the old certificates
// stay in use, even after their expiry.
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>

#include "base/metrics/metrics.h"
#include "base/tls/context.h"
#include "base/uv/loop.h"

namespace outrider::uv {

// Reads the files once, for a short-lived command. Fails if a file is unreadable, empty or above 1 MiB, or if
// tls::Context::make() refuses the contents.
Result<std::shared_ptr<const tls::Identity>> read_identity(const tls::Files& paths);

// The inherited timer starts the next reload.
class IdentityFiles final : private Timer {
  public:
    static constexpr Duration kReloadInterval = std::chrono::seconds(5);

    // `on_change` is called when the timer finds that valid() has changed.
    explicit IdentityFiles(
        Loop& loop, std::function<void()> on_change = [] {})
        : loop_(loop), on_change_(std::move(on_change)) {}

    // Log lines begin with `owner` instead of "[tls]".
    IdentityFiles(Loop& loop, std::string owner) : IdentityFiles(loop) { owner_ = std::move(owner); }

    // Reads the files now, and again after each kReloadInterval. A failure is logged, and shows in problem().
    // Pass nullopt to stop reloading, when the configuration has no [tls].
    void follow(const std::optional<tls::Files>& paths);

    // Always returns the same object, whose context each renewal replaces.
    std::shared_ptr<const tls::Identity> identity() const { return identity_; }

    // Returns whether files are configured, but have never been usable.
    bool missing() const { return paths_ && !identity_->context(); }

    // Returns whether an unexpired certificate was in use at the last reload.
    bool valid() const { return valid_; }

    // Returns why the last reload failed, or an empty string if it succeeded.
    const std::string& problem() const { return problem_; }

    // Returns the body of the admin page /certificates.
    std::string json() const;

    // Adds the gauges about refused files and the expiry, if files are configured.
    void collect(Samples& samples) const;

  private:
    void on_timeout(Instant now) override;
    void reload();
    Result<void> renew();

    Loop& loop_;
    const std::function<void()> on_change_;
    const std::shared_ptr<tls::Identity> identity_ = std::make_shared<tls::Identity>();
    std::string owner_ = "[tls]";
    std::optional<tls::Files> paths_;

    // Holds the file contents from which the current context was made.
    tls::Files texts_;

    std::string problem_;
    bool valid_ = false;
};

}  // namespace outrider::uv
