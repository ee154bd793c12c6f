// Holds a certificate, its key and the trusted roots, for client and server. It reads no file and no clock.
//
// Invariants:
//   * a Context never changes, so all threads share one. Renewal puts a new one into the Identity
//   * only TLS 1.2 and 1.3 with ECDHE and AEAD are spoken (RFC 9113 section 9.2)
//   * no session is resumed, because that would skip the check of the peer's certificate
#pragma once

#include <memory>
#include <mutex>
#include <string>
#include <vector>

#include "base/result.h"
#include "base/time.h"
#include "base/tls/options.h"

struct ssl_ctx_st;
struct x509_st;

namespace outrider::tls {

struct Names {
    std::vector<std::string> uris;
    std::vector<std::string> dns;
};
// The subject alternative names, byte for byte.
Names names_of(const x509_st* certificate);
WallTime expiry_of(const x509_st* certificate);

// What operators see of a certificate.
struct Certificate {
    std::string subject;
    std::string issuer;
    std::string serial;  // hexadecimal
    Names names;
    WallTime not_before;
    WallTime not_after;
};

class Context {
  public:
    // Fails unless every PEM text is complete, the key matches, and the chain is valid at `now`. An error
    // never quotes a text.
    static Result<std::shared_ptr<const Context>> make(const Files& texts, WallTime now);
    // Trusts the system's roots and has no certificate. The first call reads the disk, so the main thread
    // makes it.
    static const Context& system();

    ~Context();
    Context(const Context&) = delete;
    Context& operator=(const Context&) = delete;

    // Peers know this process by this name (caller.h).
    const std::string& caller() const { return caller_; }
    const std::vector<Certificate>& chain() const { return chain_; }  // the leaf first
    const std::vector<Certificate>& roots() const { return roots_; }
    // When the first certificate of the chain expires. Without one it is the end of time.
    WallTime expiry() const { return expiry_; }
    ssl_ctx_st* raw() const { return raw_; }

  private:
    Context();
    Result<void> use_certificate(const Files& texts, WallTime now);
    Result<void> use_roots(const std::string& text);

    ssl_ctx_st* const raw_;
    std::string caller_;
    WallTime expiry_{INT64_MAX};
    std::vector<Certificate> chain_;
    std::vector<Certificate> roots_;
};

// Holds the current Context. It is thread-safe.
class Identity {
  public:
    // Null until there have been usable files.
    std::shared_ptr<const Context> context() const {
        const std::lock_guard lock(mutex_);
        return context_;
    }
    void renew(std::shared_ptr<const Context> next) {
        const std::lock_guard lock(mutex_);
        context_.swap(next);
    }

  private:
    mutable std::mutex mutex_;
    std::shared_ptr<const Context> context_;
};

}  // namespace outrider::tls
