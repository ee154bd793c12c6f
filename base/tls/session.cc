#include "base/tls/session.h"

#include <algorithm>
#include <utility>

#include <openssl/crypto.h>
#include <openssl/err.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>

#include "base/address.h"
#include "base/contains.h"
#include "base/tls/caller.h"
#include "base/tls/context.h"
#include "base/tls/key_ring.h"
#include "base/tls/preshared_key.h"
#include "base/tls/secret_failures.h"

namespace outrider::tls {
namespace {

// Returns the protocols in order of preference, each after a length byte (RFC 7301 section 3.1).
std::string_view alpn_list(Offer offer) {
    switch (offer) {
        case Offer::kHttp1:
            return "\x08http/1.1";
        case Offer::kHttp2:
            return "\x02h2";
        case Offer::kBoth:
            return "\x02h2\x08http/1.1\x08http/1.0";
        case Offer::kNone:
            break;
    }
    return "";
}

const unsigned char* unsigned_bytes(std::string_view text) {
    return reinterpret_cast<const unsigned char*>(text.data());
}

// Certificates and SNI write a fully qualified name without its last dot.
std::string without_final_dot(const std::string& host) {
    return host.ends_with('.') ? host.substr(0, host.size() - 1) : host;
}

bool has_host(X509* certificate, const std::string& host, bool wildcards) {
    if (is_ip_literal(host)) return X509_check_ip_asc(certificate, host.c_str(), 0) == 1;
    const std::string name = without_final_dot(host);

    // OpenSSL would let a name with a leading dot match every subdomain.
    if (name.empty() || name.front() == '.') return false;
    return X509_check_host(certificate, name.data(), name.size(),
                           (wildcards ? X509_CHECK_FLAG_NO_PARTIAL_WILDCARDS : X509_CHECK_FLAG_NO_WILDCARDS) |
                               X509_CHECK_FLAG_NEVER_CHECK_SUBJECT,
                           nullptr) == 1;
}

// Checks the host name of another member of a group or control plane. A wildcard is accepted only if our own
// certificate has the same wildcard. The pods of one StatefulSet may share a wildcard, but an ingress with a
// certificate for "*.internal" must not pass as a member.
bool has_member_host(const SSL* ssl, X509* certificate, const std::string& host) {
    X509* const own = SSL_get_certificate(ssl);
    const std::size_t dot = host.find('.');
    const bool shared = own != nullptr && dot != std::string::npos &&
                        has_host(own, '*' + host.substr(dot), /*wildcards=*/false);
    return has_host(certificate, host, shared);
}

// Describes why a certificate was rejected. For an unknown CA, it adds advice, because OpenSSL's message does
// not say how to fix the problem.
const char* verification_failure(int code) {
    switch (code) {
        case X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY:
            return "unable to get local issuer certificate; to trust a private CA, set `ca` (for an "
                   "upstream, "
                   "in its [[cluster]])";
        case X509_V_ERR_DEPTH_ZERO_SELF_SIGNED_CERT:
        case X509_V_ERR_SELF_SIGNED_CERT_IN_CHAIN:
            return "self-signed certificate; to trust a private CA, set `ca` (for an upstream, in its "
                   "[[cluster]])";
        default:
            return X509_verify_cert_error_string(code);
    }
}

// These alerts are sent only in a handshake (RFC 8446 section 6.2).
bool refuses_handshake(int alert) {
    return (alert >= SSL_AD_HANDSHAKE_FAILURE && alert <= SSL_AD_CERTIFICATE_UNKNOWN) ||
           alert == SSL_AD_UNKNOWN_CA || alert == SSL_AD_DECRYPT_ERROR ||
           alert == SSL_AD_CERTIFICATE_REQUIRED;
}

// OpenSSL represents a pre-shared key as a session to resume. The session's cipher suite only selects the
// hash, so any suite with SHA-256 can be negotiated.
SSL_SESSION* new_key_session(SSL* ssl, const PresharedKey& key) {
    constexpr unsigned char kAes128GcmSha256[] = {0x13, 0x01};
    SSL_SESSION* const session = SSL_SESSION_new();
    require(session != nullptr && SSL_SESSION_set1_master_key(session, key.key.data(), key.key.size()) == 1 &&
                SSL_SESSION_set_cipher(session, SSL_CIPHER_find(ssl, kAes128GcmSha256)) == 1 &&
                SSL_SESSION_set_protocol_version(session, TLS1_3_VERSION) == 1,
            "OpenSSL must accept a pre-shared key");
    return session;
}

constexpr const char* kNoCertificate = "this process has no usable certificate";

constexpr const char* kCertificateInsteadOfSecret =
    "the server presented a certificate instead of accepting the secret. If the control plane requires "
    "certificates, set tls = \"mutual\" in [control] (for `outrider ctl`, pass --cacert, --cert and --key)";

constexpr const char* kCertificateInsteadOfMember =
    "the server presented a certificate instead of accepting the group's secret: it is not the member, or "
    "its listener requires certificates";

// Adds the current keys of the key rings to `keys`.
Options with_ring_keys(Options options) {
    for (const std::shared_ptr<const KeyRing>& ring : options.key_rings) {
        const std::vector<PresharedKey> keys = ring->keys();
        options.keys.insert(options.keys.end(), keys.begin(), keys.end());
    }
    return options;
}

// Returns true unless the keys are those of the control plane. A group may not know its secret yet.
bool is_for_group(const Options& options) {
    return options.keys.empty() || options.keys.front().identity.starts_with(kMemberIdentityPrefix);
}

// An empty key ring counts too, so that its server rejects a key instead of asking for a certificate.
bool has_keys(const Options& options) {
    return !options.keys.empty() || !options.key_rings.empty();
}

}  // namespace

struct Session::Callbacks {
    static Session& session_of(const SSL* ssl) { return *static_cast<Session*>(SSL_get_ex_data(ssl, 0)); }
    static Session& session_of(BIO* bio) { return *static_cast<Session*>(BIO_get_data(bio)); }

    // A BIO is OpenSSL's interface for input and output. This one works on the caller's buffers, because a
    // pair of memory BIOs would copy everything once more.
    static const BIO_METHOD* method() {
        static const BIO_METHOD* const kept = [] {
            BIO_METHOD* const made = BIO_meth_new(BIO_get_new_index() | BIO_TYPE_SOURCE_SINK, "outrider");
            BIO_meth_set_read_ex(made, read_input);
            BIO_meth_set_write_ex(made, write_output);
            BIO_meth_set_ctrl(
                made, [](BIO*, int command, long, void*) { return command == BIO_CTRL_FLUSH ? 1L : 0L; });
            return made;
        }();
        return kept;
    }

    static int read_input(BIO* bio, char* to, std::size_t room, std::size_t* taken) {
        Session& session = session_of(bio);
        *taken = session.in_.copy(to, room);
        session.in_.remove_prefix(*taken);
        BIO_clear_retry_flags(bio);
        if (*taken == 0) BIO_set_retry_read(bio);
        return *taken != 0 ? 1 : 0;
    }

    static int write_output(BIO* bio, const char* data, std::size_t size, std::size_t* given) {
        session_of(bio).out_->append(data, size);
        *given = size;
        return 1;
    }

    static int choose_protocol(SSL* ssl, const unsigned char** chosen, unsigned char* size,
                               const unsigned char* theirs, unsigned their_size, void*) {
        const Offer offer = session_of(ssl).options_.offer;
        const std::string_view ours = offer == Offer::kHttp1 ? "\x08http/1.1\x08http/1.0" : alpn_list(offer);
        if (ours.empty()) return SSL_TLSEXT_ERR_NOACK;
        const int found =
            SSL_select_next_proto(const_cast<unsigned char**>(chosen), size, unsigned_bytes(ours),
                                  static_cast<unsigned>(ours.size()), theirs, their_size);
        return found == OPENSSL_NPN_NEGOTIATED ? SSL_TLSEXT_ERR_OK : SSL_TLSEXT_ERR_ALERT_FATAL;
    }

    static int use_key(SSL* ssl, const EVP_MD*, const unsigned char** identity, std::size_t* size,
                       SSL_SESSION** out) {
        const PresharedKey& key = session_of(ssl).options_.keys.front();
        *identity = unsigned_bytes(key.identity);
        *size = key.identity.size();
        *out = new_key_session(ssl, key);
        return 1;
    }

    // Looks up a pre-shared key by the identity that the client has sent. A match does not authenticate the
    // client, because anyone can copy an identity. OpenSSL verifies afterward that the client has the key.
    static int find_key(SSL* ssl, const unsigned char* identity, std::size_t size, SSL_SESSION** out) {
        Session& session = session_of(ssl);
        *out = nullptr;
        for (const PresharedKey& key : session.options_.keys) {
            if (size != key.identity.size() || CRYPTO_memcmp(identity, key.identity.data(), size) != 0)
                continue;
            *out = new_key_session(ssl, key);
            session.key_index_ = static_cast<std::size_t>(&key - session.options_.keys.data());
            return 1;
        }
        session.key_unknown_ |=
            std::string_view(reinterpret_cast<const char*>(identity), size).starts_with(kPskIdentityPrefix);
        return 1;
    }

    // Prepares OpenSSL to write a new session ticket, or to read the client's.
    static int use_ticket_key(SSL* ssl, unsigned char* name, unsigned char* iv, EVP_CIPHER_CTX* cipher,
                              EVP_MAC_CTX* mac, int issues) {
        enum Outcome : std::uint8_t { kNoTicket, kUse, kUseAndReplace };
        const Session& session = session_of(ssl);
        if (!session.ticket_issuer_) return kNoTicket;
        TicketKeys& keys = session.ticket_issuer_->ticket_keys();
        const std::span<unsigned char, TicketKey::kNameSize> key_name(name, TicketKey::kNameSize);
        if (issues == 1) {
            keys.current(session.began_).begin_ticket(key_name, iv, cipher, mac);
            return kUse;
        }

        const std::optional<TicketKey> key = keys.find(key_name, session.began_);
        if (!key) return kNoTicket;
        key->open_ticket(iv, cipher, mac);
        // A client of TLS 1.3 uses each ticket once. In TLS 1.2, a new ticket would hold the same secret.
        return SSL_version(ssl) == TLS1_3_VERSION ? kUseAndReplace : kUse;
    }

    // Rejects a client whose pre-shared key is unknown. Without this check, OpenSSL would continue with
    // certificates, and the client could not tell a wrong secret from a server that requires mutual TLS. This
    // function is installed as the SNI callback, because that callback runs after find_key() for every
    // ClientHello and can choose the alert.
    static int check_hello(SSL* ssl, int* alert, void*) {
        Session& session = session_of(ssl);
        if (session.end_ == End::kClient || !has_keys(session.options_) || SSL_session_reused(ssl) == 1)
            return SSL_TLSEXT_ERR_NOACK;

        if (session.key_unknown_) {
            *alert = SSL_AD_UNKNOWN_PSK_IDENTITY;
            session.fail(FailureKind::kProtocol,
                         is_for_group(session.options_)
                             ? "the client has another secret, or expects another member at this address"
                             : "the client's secret is not in this node's control.secret");
        } else if (SSL_get_certificate(ssl) == nullptr) {
            *alert = SSL_AD_HANDSHAKE_FAILURE;
            session.fail(FailureKind::kNoIdentity,
                         session.options_.mode == Mode::kSecret
                             ? "the client expects a certificate, but this node has tls = \"off\""
                             : kNoCertificate);
        }
        return session.failure_ ? SSL_TLSEXT_ERR_ALERT_FATAL : SSL_TLSEXT_ERR_NOACK;
    }

    static int verify(X509_STORE_CTX* store, void*) {
        Session& session = session_of(
            static_cast<SSL*>(X509_STORE_CTX_get_ex_data(store, SSL_get_ex_data_X509_STORE_CTX_idx())));
        if (session.options_.mode == Mode::kSecret) {
            X509_STORE_CTX_set_error(store, X509_V_ERR_CERT_REJECTED);
            session.fail(FailureKind::kCertificate, is_for_group(session.options_)
                                                        ? kCertificateInsteadOfMember
                                                        : kCertificateInsteadOfSecret);
            return 0;
        }
        if (X509_verify_cert(store) != 1) {
            session.fail(FailureKind::kCertificate, verification_failure(X509_STORE_CTX_get_error(store)));
            return 0;
        }
        if (const char* const refusal = check_names(session, X509_STORE_CTX_get0_cert(store))) {
            X509_STORE_CTX_set_error(store, X509_V_ERR_CERT_REJECTED);
            session.fail(FailureKind::kCertificate, refusal);
            return 0;
        }
        const auto* const chain = X509_STORE_CTX_get0_chain(store);
        for (int i = 0; i < sk_X509_num(chain); ++i)
            session.peer_expiry_ = {
                std::min(session.peer_expiry_.unix_micros, expiry_of(sk_X509_value(chain, i)).unix_micros)};
        session.verified_ = true;
        return 1;
    }

    static bool has_server_name(const Session& session, X509* leaf) {
        const std::string& wanted = session.options_.server_name;
        if (wanted.starts_with(kSpiffe)) return session.caller_ == wanted;
        if (session.options_.to_member) return has_member_host(session.ssl_, leaf, wanted);
        return has_host(leaf, wanted, /*wildcards=*/true);
    }

    // Records the peer's name. Returns why the peer is refused, or null if its names are acceptable.
    static const char* check_names(Session& session, X509* leaf) {
        const Names names = names_of(leaf);
        CallerResult named = caller_of(names.uris, names.dns, trust_domain(session.own_caller_));
        if (named.refusal != nullptr && session.options_.mode != Mode::kPublic) return named.refusal;
        session.caller_ = std::move(named.caller);
        if (session.end_ == End::kServer || (session.options_.to_member && session.peer_has_own_spiffe_id()))
            return nullptr;
        if (session.options_.server_name.empty())
            return session.peer_has_own_identity()
                       ? nullptr
                       : "the server must have the same SPIFFE ID or first DNS name as this process";
        return has_server_name(session, leaf)
                   ? nullptr
                   : "the certificate is not valid for the server's name; check server_name (in `outrider "
                     "ctl`, --server-name)";
    }

    // Fails the session if the peer tries to renegotiate, or updates its keys too often. OpenSSL alone would
    // reply to any number of such messages.
    static void on_message(int sent, int, int type, const void* data, std::size_t size, SSL* ssl, void*) {
        if (sent != 0 || size == 0 || !session_of(ssl).established_) return;
        const char first = *static_cast<const char*>(data);
        if (type == SSL3_RT_HEADER && first == kHandshakeRecord)
            session_of(ssl).fail(FailureKind::kRenegotiation, "the peer tried to renegotiate");
        if (type != SSL3_RT_HANDSHAKE || first != SSL3_MT_KEY_UPDATE) return;

        ++session_of(ssl).key_updates_;
        if (session_of(ssl).key_updates_ > kKeyUpdatesMax)
            session_of(ssl).fail(FailureKind::kKeyUpdates,
                                 "the peer updated its TLS keys more than 32 times in a minute");
    }
};

void Session::install_callbacks(SSL_CTX* context) {
    SSL_CTX_set_alpn_select_cb(context, Callbacks::choose_protocol, nullptr);
    SSL_CTX_set_cert_verify_callback(context, Callbacks::verify, nullptr);
    SSL_CTX_set_tlsext_ticket_key_evp_cb(context, Callbacks::use_ticket_key);
    SSL_CTX_callback_ctrl(context, SSL_CTRL_SET_TLSEXT_SERVERNAME_CB,
                          reinterpret_cast<void (*)()>(Callbacks::check_hello));
}

Session::Session(Options options, End end, WallTime now)
    : options_(with_ring_keys(std::move(options))), began_(now), end_(end) {
    const std::shared_ptr<const Context> own = options_.identity ? options_.identity->context() : nullptr;
    if (own) own_caller_ = own->caller();
    const bool is_public = options_.mode == Mode::kPublic;
    const std::shared_ptr<const Context> roots = options_.roots ? options_.roots->context() : nullptr;
    if (options_.roots && !roots) {
        fail(FailureKind::kNoIdentity, "the ca file cannot be used");
        return;
    }

    const Context* context = own.get();
    if (is_public && end == End::kClient) context = roots ? roots.get() : &Context::system();
    const bool uses_keys = has_keys(options_) && (end == End::kServer ? options_.mode != Mode::kMutual
                                                                      : options_.mode == Mode::kSecret);
    require(uses_keys || options_.mode != Mode::kSecret, "Mode::kSecret needs a pre-shared key");
    // Pre-shared keys work even while a server's certificate files are unusable.
    if (uses_keys && (context == nullptr || options_.mode == Mode::kSecret))
        context = &Context::without_certificates();
    if (context == nullptr) {
        fail(FailureKind::kNoIdentity, kNoCertificate);
        return;
    }

    own_expiry_ = context->expiry();
    ssl_ = SSL_new(context->raw());
    BIO* const bio = BIO_new(Callbacks::method());
    require(ssl_ != nullptr && bio != nullptr, "memory for a TLS session");
    BIO_set_data(bio, this);
    BIO_set_init(bio, 1);
    SSL_set_bio(ssl_, bio, bio);
    SSL_set_ex_data(ssl_, 0, this);

    // Set the callback now, although it acts only after the handshake. OpenSSL 3.5 passes no record headers
    // to a callback that is set later.
    SSL_set_msg_callback(ssl_, Callbacks::on_message);
    X509_VERIFY_PARAM_set_time(SSL_get0_param(ssl_), now.unix_seconds());
    if (end == End::kServer) {
        SSL_set_accept_state(ssl_);
        if (!is_public) SSL_set_verify(ssl_, SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT, nullptr);
        if (uses_keys) accept_keys();
        // A client that resumes sees no certificate, and so would not notice that ours has expired.
        if (options_.resumes && now.unix_micros < own_expiry_.unix_micros) use_tickets(own);
        return;
    }

    SSL_set_connect_state(ssl_);
    SSL_set_verify(ssl_, SSL_VERIFY_PEER, nullptr);
    if (uses_keys) offer_key();
    if (roots) SSL_set1_verify_cert_store(ssl_, SSL_CTX_get_cert_store(roots->raw()));
    const std::string_view offer = alpn_list(options_.offer);
    SSL_set_alpn_protos(ssl_, unsigned_bytes(offer), static_cast<unsigned>(offer.size()));

    // SNI carries only DNS names (RFC 6066 section 3).
    std::string name = without_final_dot(options_.server_name);
    if (!name.empty() && !name.starts_with(kSpiffe) && !is_ip_literal(name))
        SSL_ctrl(ssl_, SSL_CTRL_SET_TLSEXT_HOSTNAME, TLSEXT_NAMETYPE_host_name, name.data());
}

Session::~Session() {
    SSL_free(ssl_);
}

void Session::offer_key() {
    // Offer only cipher suites with SHA-256, the hash to which the pre-shared key is tied. A server that
    // chose a suite with SHA-384 would have to ignore the key.
    require(SSL_set_min_proto_version(ssl_, TLS1_3_VERSION) == 1 &&
                SSL_set_ciphersuites(ssl_, "TLS_AES_128_GCM_SHA256:TLS_CHACHA20_POLY1305_SHA256") == 1,
            "OpenSSL must support TLS 1.3");
    // A system-wide openssl.cnf could allow keys without ECDHE, which would give up forward secrecy.
    SSL_clear_options(ssl_, SSL_OP_ALLOW_NO_DHE_KEX);
    SSL_set_psk_use_session_callback(ssl_, Callbacks::use_key);
}

void Session::accept_keys() {
    // Without a session id context, a server that verifies clients rejects every pre-shared key.
    SSL_set_session_id_context(ssl_, unsigned_bytes(kPskIdentityPrefix),
                               static_cast<unsigned>(kPskIdentityPrefix.size()));
    SSL_clear_options(ssl_, SSL_OP_ALLOW_NO_DHE_KEX);
    SSL_set_psk_find_session_callback(ssl_, Callbacks::find_key);
}

void Session::use_tickets(std::shared_ptr<const Context> context) {
    require(options_.mode == Mode::kPublic && !has_keys(options_),
            "a server that authenticates its clients resumes no session");
    ticket_issuer_ = std::move(context);
    SSL_clear_options(ssl_, SSL_OP_NO_TICKET | SSL_OP_ALLOW_NO_DHE_KEX);
    SSL_set_num_tickets(ssl_, 1);
}

void Session::begin(std::string_view in, std::string& out) {
    in_ = in;
    out_ = &out;

    // OpenSSL has one error queue per thread, so a stale entry would be attributed to this session.
    if (ERR_peek_error() != 0) ERR_clear_error();
}

bool Session::depends_on_other_key(std::span<const PresharedKey> kept) const {
    return peer_has_key_ && !contains(kept, options_.keys[key_index_]);
}

std::string_view Session::continue_handshake(std::string_view in, std::string& out) {
    if (failure_) return {};
    begin(in, out);
    if (const int result = SSL_do_handshake(ssl_); result != 1) {
        handle_ssl_error(result);
        return {};
    }

    // An end with pre-shared keys uses no tickets (use_tickets()), so a resumption means that a key was used.
    peer_has_key_ = !options_.keys.empty() && SSL_session_reused(ssl_) == 1;
    if (options_.mode == Mode::kSecret && !peer_has_key_) {
        fail(FailureKind::kProtocol, "the peer did not prove that it knows the secret");
        return {};
    }

    const unsigned char* name = nullptr;
    unsigned size = 0;
    SSL_get0_alpn_selected(ssl_, &name, &size);
    if (size != 0)
        protocol_ = size == 2 && name[0] == 'h' && name[1] == '2' ? Protocol::kHttp2 : Protocol::kHttp1;
    if (options_.offer == Offer::kHttp2 && protocol_ != Protocol::kHttp2) {
        fail(FailureKind::kProtocol, "the peer did not agree to HTTP/2 (ALPN h2)");
        return {};
    }
    established_ = true;
    return in_;
}

std::size_t Session::read(std::string_view in, std::span<char> plain, std::string& out, Instant now) {
    require(established_, "a session is read after its handshake");
    require(plain.size() >= in.size() + kRecordMax, "the output buffer of a read is large enough");
    if (key_updates_ == 0 || now - minute_began_ >= std::chrono::minutes(1)) {
        minute_began_ = now;
        key_updates_ = 0;
    }

    begin(in, out);
    std::size_t size = 0;

    // OpenSSL does not read ahead, and each record fits in `plain`, so no record stays buffered once the
    // input is consumed.
    while (!in_.empty() && !failure_ && !peer_closed_) {
        const int result = SSL_read(ssl_, plain.data() + size, static_cast<int>(plain.size() - size));
        if (result > 0) {
            size += static_cast<std::size_t>(result);
            got_plain_text_ = true;
        } else {
            handle_ssl_error(result);
        }
    }
    return size;
}

bool Session::write(std::string_view plain, std::string& out) {
    require(established_, "a session is written after its handshake");
    if (failure_ || closed_) return false;
    out_ = &out;
    std::size_t written = 0;
    if (!plain.empty() && SSL_write_ex(ssl_, plain.data(), plain.size(), &written) != 1)
        fail(FailureKind::kProtocol, "the peer sent an incomplete handshake message");
    return !failure_;
}

void Session::close(std::string& out) {
    if (!established_ || failure_ || closed_) return;
    closed_ = true;
    begin({}, out);
    SSL_shutdown(ssl_);
}

// Interprets an OpenSSL call that did not succeed: it needs more input, the peer has closed, or
// TLS has failed.
void Session::handle_ssl_error(int result) {
    const int kind = SSL_get_error(ssl_, result);
    if (kind == SSL_ERROR_WANT_READ) return;
    if (kind == SSL_ERROR_ZERO_RETURN && established_) {
        peer_closed_ = true;
        return;
    }

    const unsigned long error = ERR_peek_error();
    const int code = ERR_GET_LIB(error) == ERR_LIB_SSL ? ERR_GET_REASON(error) : 0;
    const char* reason = error != 0 ? ERR_reason_error_string(error) : nullptr;
    if (reason == nullptr) reason = "the peer violated the TLS protocol";
    ERR_clear_error();
    if (options_.mode == Mode::kSecret && end_ == End::kClient && !established_) {
        fail_key_handshake(code, reason);
        return;
    }

    const int alert = code - SSL_AD_REASON_OFFSET;
    // In TLS 1.3 the client finishes its handshake before the server has checked the client's certificate. A
    // rejection then arrives as an alert on a session that already counts as established.
    const bool refused_late =
        SSL_version(ssl_) == TLS1_3_VERSION && !got_plain_text_ && refuses_handshake(alert);
    const bool is_alert = alert >= 0 && alert <= UINT8_MAX;
    if (established_ ? refused_late : is_alert) {
        fail(FailureKind::kAlert, reason);
    } else if (code == SSL_R_PEER_DID_NOT_RETURN_A_CERTIFICATE) {
        fail(FailureKind::kCertificate, "the peer presented no certificate");
    } else if (code == SSL_R_WRONG_VERSION_NUMBER && !established_) {
        fail(FailureKind::kProtocol, "the peer does not speak TLS; it may expect plain text");
    } else {
        fail(FailureKind::kProtocol, reason);
    }
}

// Classifies the failed handshake of a client with Mode::kSecret. `code` is OpenSSL's reason code.
void Session::fail_key_handshake(int code, const char* reason) {
    if (code == SSL_AD_REASON_OFFSET + SSL_AD_UNKNOWN_PSK_IDENTITY) {
        fail(FailureKind::kAlert, kSecretUnknownToServer);
    } else if (code == SSL_R_WRONG_VERSION_NUMBER) {
        fail(FailureKind::kPlainText, kPlainTextInsteadOfSecret);
    } else {
        fail(FailureKind::kProtocol, reason);
    }
}

void Session::fail(FailureKind kind, const char* reason) {
    if (!failure_) failure_ = {kind, reason};
    in_ = {};
}

std::string Session::channel_binding() const {
    constexpr std::string_view kLabel = "EXPORTER-Channel-Binding";
    std::string bytes(32, '\0');
    const int exported =
        SSL_export_keying_material(ssl_, reinterpret_cast<unsigned char*>(bytes.data()), bytes.size(),
                                   kLabel.data(), kLabel.size(), nullptr, 0, 0);
    if (exported != 1) bytes.clear();
    return bytes;
}

bool Session::peer_has_own_spiffe_id() const {
    return peer_has_own_identity() && caller_.starts_with(kSpiffe);
}

bool Session::peer_has_host(const std::string& host) const {
    return verified_ && has_member_host(ssl_, SSL_get0_peer_certificate(ssl_), host);
}

}  // namespace outrider::tls
