#include "proxy/kubernetes/api.h"

#include <algorithm>
#include <utility>

#include <fmt/format.h>

#include "base/bytes.h"
#include "base/hex.h"
#include "base/secret.h"
#include "base/uv/acceptor.h"
#include "config/text/source.h"
#include "filters/retry/retry.h"

namespace outrider::kubernetes {

namespace {

constexpr const char* kAccountDirectory = "/var/run/secrets/kubernetes.io/serviceaccount";
constexpr Duration kWatchConnectTimeout = std::chrono::seconds(5);
// Each watch requests a random timeout between kWatchPeriod and twice that. A sidecar lists the resources
// again when its watch ends, and the sidecars should not all do so at the same time.
constexpr std::chrono::seconds kWatchPeriod{180};
// The server sends a bookmark once a minute, so a longer silence means a dead connection or a stuck server.
constexpr Duration kWatchSilenceMax = std::chrono::seconds(90);

// While a call has no response, it starts another attempt whenever an eighth of its timeout has passed, up to
// six attempts in total. If one of three API servers is dead, only one call in 729 (3^6) sends every attempt
// to the dead server.
constexpr int kSilencesPerTimeout = 8;
constexpr std::size_t kCallAttemptsMax = 6;
constexpr Duration kCallSilenceMin = std::chrono::milliseconds(200);

// Reads a file that must hold one word of printable ASCII, so that its content is safe to use in an HTTP
// request.
Result<std::string> read_word(const std::string& path) {
    Result<std::string> text = config::read_file(path);
    if (!text) return Error{path + " " + text.error().message, text.error().code};
    text->resize(bare_secret(*text).size());
    if (text->empty() || !std::all_of(text->begin(), text->end(), [](char c) { return c > ' ' && c <= '~'; }))
        return Error{path + " does not contain exactly one word"};
    return text;
}

Reply reply_of(const Resource& resource, const std::string& server, const http::FetchResult& result,
               WallTime now) {
    if (result.failure)
        return {.failure = fmt::format("the call to the API server at {} failed: {}", server,
                                       result.failure->reason)};

    Reply reply = decode_reply(resource, result.head.status, result.body);
    const auto retry_after = filters::parse_retry_after(result.head.value_of("Retry-After"), now);
    if (!reply.failure.empty() && retry_after) reply.retry_after = *retry_after;
    return reply;
}

}  // namespace

Result<std::shared_ptr<Api>> Api::open(uv::Loop& loop) {
    const config::EnvLookup variable = config::process_environment();
    const std::string host = variable("KUBERNETES_SERVICE_HOST").value_or("");
    const std::uint64_t port = parse_decimal(variable("KUBERNETES_SERVICE_PORT").value_or("")).value_or(0);
    if (host.empty() || port == 0 || port > UINT16_MAX)
        return Error{
            "this process is not running in a Kubernetes pod: KUBERNETES_SERVICE_HOST or "
            "KUBERNETES_SERVICE_PORT is not set"};

    const std::string directory = variable("OUTRIDER_SERVICE_ACCOUNT_DIR").value_or(kAccountDirectory);
    const std::shared_ptr<Api> api(new Api(loop, directory, host, static_cast<std::uint16_t>(port)));
    const Result<std::string> own = read_word(directory + "/namespace");
    const Result<void> read = own ? api->read_credentials() : own.error();
    if (!read)
        return Error{
            fmt::format("cannot read the pod's service account ({}). Set automountServiceAccountToken: "
                        "true, or mount a projected token into the sidecar",
                        read.error()),
            read.error().code};
    api->namespace_ = *own;
    return api;
}

Api::Api(uv::Loop& loop, std::string directory, const std::string& host, std::uint16_t port)
    : loop_(loop),
      directory_(std::move(directory)),
      authority_(host.find(':') == std::string::npos ? fmt::format("{}:{}", host, port)
                                                     : fmt::format("[{}]:{}", host, port)),
      target_{std::make_shared<uv::NamedHost>(loop, host, port),
              {.mode = tls::Mode::kPublic, .server_name = host, .roots = roots_}} {}

Result<void> Api::read_credentials() {
    const Result<std::string> token = read_word(directory_ + "/token");
    if (!token) return token.error();
    token_ = *token;

    const std::string path = directory_ + "/ca.crt";
    const Result<std::string> text = config::read_file(path);
    if (!text) return Error{path + " " + text.error().message, text.error().code};
    if (text->empty()) return Error{path + " is empty"};
    if (*text == roots_text_) return {};
    const auto context = tls::Context::make({.certificate = "", .key = "", .ca = *text}, loop_.wall());
    if (!context) return context.error().with_context(path);
    roots_->renew(*context);
    roots_text_ = *text;
    return {};
}

http::Fetch Api::send(http::FetchRequest request, http::FetchSink sink) {
    // If the credentials cannot be read, use the previous ones, which may still work.
    static_cast<void>(read_credentials());
    request.authority = authority_;
    request.fields =
        fmt::format("Authorization: Bearer {}\r\nAccept: application/json\r\nUser-Agent: outrider\r\n{}",
                    token_, request.body.empty() ? "" : "Content-Type: application/json\r\n");
    request.body_bytes_max = kResponseBytesMax;
    return http::fetch(loop_, target_, std::move(request), std::move(sink));
}

Api::Call::Call(uv::Loop& loop, Send send, http::FetchRequest request, Duration silence,
                std::function<void(http::FetchResult&)> done)
    : loop_(loop),
      send_(std::move(send)),
      request_(std::move(request)),
      silence_(silence),
      deadline_(loop.now() + *request_.timeout),
      done_(std::move(done)) {
    attempt();
}

void Api::Call::attempt() {
    http::FetchRequest request = request_;
    request.timeout = deadline_ - loop_.now();
    if (*request.timeout <= Duration(0)) return;
    request.addresses_taken = attempts_.size();

    // Start no further attempts once a server responds with a status below 500. That includes 429, because
    // more attempts would add to the server's overload.
    const auto on_head = [this](const http::ResponseHead& head) {
        if (head.status < 500) loop_.cancel(attempt_timer_);
        return http::FetchStep::kContinue;
    };
    attempts_.push_back(send_(
        std::move(request), {.on_head = on_head, .on_done = std::bind_front(&Call::on_attempt_done, this)}));
    if (attempts_.size() < kCallAttemptsMax) loop_.schedule(attempt_timer_, silence_);
}

void Api::Call::on_attempt_done(http::FetchResult& result) {
    // After an inconclusive result, wait for the attempts that are still in flight. A 409 is inconclusive
    // too: another attempt of this same call may have succeeded and caused the conflict.
    const bool inconclusive =
        result.failure || result.head.status == 409 || result.head.status == 429 || result.head.status >= 500;
    if (inconclusive && std::ranges::any_of(attempts_, &http::Fetch::in_flight)) return;

    loop_.cancel(attempt_timer_);
    attempts_.clear();
    std::exchange(done_, nullptr)(result);
}

std::unique_ptr<Api::Call> Api::call(const Resource& resource, std::string method, const std::string& path,
                                     std::string body, Duration timeout, std::function<void(Reply&)> done) {
    http::FetchRequest request{.method = std::move(method),
                               .path = resource.collection() + path,
                               .body = std::move(body),
                               .timeout = timeout};
    const Duration silence = std::max(timeout / kSilencesPerTimeout, kCallSilenceMin);
    return std::make_unique<Call>(
        loop_, std::bind_front(&Api::send, this), std::move(request), silence,
        [&loop = loop_, resource, server = authority_, done = std::move(done)](http::FetchResult& result) {
            Reply reply = reply_of(resource, server, result, loop.wall());
            done(reply);
        });
}

http::Fetch Api::watch(const Resource& resource, const std::string& selector, const std::string& version,
                       std::function<void(const std::string& type, const nlohmann::json& object)> on_event,
                       std::function<void(const std::string& failure, Duration retry_after)> on_end) {
    const auto period = kWatchPeriod + std::chrono::seconds(uv::random_seed() % kWatchPeriod.count());
    // The version is an opaque string from the server, so it must be escaped.
    const std::string escaped = percent_encoded(version);

    const auto end = std::make_shared<std::optional<WatchEnd>>();
    http::FetchSink sink;
    sink.by_line = true;
    sink.on_body = [end, reader = WatchReader(resource),
                    on_event = std::move(on_event)](std::string_view bytes) mutable {
        while (auto item = reader.next(bytes)) {
            if (auto* const last = std::get_if<WatchEnd>(&*item)) {
                *end = std::move(*last);
                return http::FetchStep::kStop;
            }
            const WatchEvent& event = std::get<WatchEvent>(*item);
            on_event(event.type, event.object);
        }
        return http::FetchStep::kContinue;
    };
    sink.on_done = [&loop = loop_, end, resource, server = authority_,
                    on_end = std::move(on_end)](http::FetchResult& result) {
        if (*end) {
            on_end((*end)->failure, Duration(0));
            return;
        }
        // A broken connection does not count as a server failure, because a load balancer may have closed it.
        // Status 410 only means that the resource version is too old.
        const bool normal = result.head.status == 200 || result.head.status == 410;
        const Reply reply = normal ? Reply{} : reply_of(resource, server, result, loop.wall());
        on_end(reply.failure, reply.retry_after);
    };

    return send(
        {.path = fmt::format("{}?watch=1&allowWatchBookmarks=true&{}&resourceVersion={}&timeoutSeconds={}",
                             resource.collection(), selector, escaped, period.count()),
         .timeout = period + kWatchConnectTimeout,
         .connect_timeout = kWatchConnectTimeout,
         .read_timeout = kWatchSilenceMax},
        std::move(sink));
}

}  // namespace outrider::kubernetes
