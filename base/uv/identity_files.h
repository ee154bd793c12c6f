// Keeps a tls::Identity up to date with three PEM files, or with a file of roots alone. Main thread.
//
// The files are read every kReloadInterval, and their contents are compared. Unlike a file watch, that also
// works for mounted volumes, which swap a directory behind a symlink.
//
// Invariant: new files are used together or not at all. Until then the old certificates stay, even if
// expired.
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>

#include "base/metrics/metrics.h"
#include "base/tls/context.h"
#include "base/uv/loop.h"

namespace outrider::uv {

// Reads the files once, for a command that does not run long.
Result<std::shared_ptr<const tls::Identity>> read_identity(const tls::Files& paths);

class IdentityFiles final : private Timer {
  public:
    static constexpr Duration kReloadInterval = std::chrono::seconds(5);

    // `on_change` is called when the timer finds that valid() has changed.
    explicit IdentityFiles(
        Loop& loop, std::function<void()> on_change = [] {})
        : loop_(loop), on_change_(std::move(on_change)) {}

    // Log lines begin with `owner` instead of "[tls]".
    IdentityFiles(Loop& loop, std::string owner) : IdentityFiles(loop) { owner_ = std::move(owner); }

    // Reads the files now, and from now on. No value: the process has no [tls].
    void follow(const std::optional<tls::Files>& paths);

    // The same object for the life of the process.
    std::shared_ptr<const tls::Identity> identity() const { return identity_; }
    // There are files to follow, and they have never been usable.
    bool missing() const { return paths_ && !identity_->context(); }
    // At the last reload there was a certificate that had not expired.
    bool valid() const { return valid_; }
    // Why the files are not used as they are now. Empty when they are.
    const std::string& problem() const { return problem_; }
    // The page /certificates.
    std::string json() const;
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
    tls::Files texts_;  // of the context in force
    std::string problem_;
    bool valid_ = false;
};

}  // namespace outrider::uv
