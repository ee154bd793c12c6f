// Sends a batched call, and splits its response among the parts. A "part" is one client's request, and its
// "item" is what that request adds to the call's body. batch_layer.h defines the other terms.
#include <algorithm>

#include "base/bytes.h"
#include "filters/batch/batch_request.h"
#include "filters/batch/batch_response.h"
#include "filters/compared_fields.h"
#include "proxy/batch/batch_parts.h"
#include "proxy/request/worker_context.h"

namespace outrider::proxy {

namespace {

// How often a batch checks whether any of its clients is still connected. It has to poll, because a part may
// continue after its client disconnects, and the batch is not told.
constexpr Duration kBatchClientsCheckInterval = std::chrono::seconds(1);

constexpr std::string_view kRefusedWithOthers =
    "The service returned this status for a batch of several requests. Its response body is withheld, "
    "because it may quote other clients' requests.";
constexpr const char* kAtomicAdvice =
    " Set route.batch.atomic only if the server stores each call atomically or overwrites an item that is "
    "sent again; a bad item then fails only its own client. With any other server, that setting stores items "
    "twice.";

bool can_inflate_all(std::string_view codings) {
    bool all = true;
    for_each_list_element(codings, [&](std::string_view one) { all &= filters::can_inflate(one); });
    return all;
}

bool has_field(std::span<const std::pair<std::string, std::string>> fields, std::string_view name) {
    return std::any_of(fields.begin(), fields.end(),
                       [&](const auto& one) { return iequals(one.first, name); });
}

Instant deadline_of_part(const Request& request) {
    return request.context.time_left ? request.began + *request.context.time_left : Instant::max();
}

}  // namespace

BatchLayer::Batch::Batch(const Ref<BatchLayer>& layer, const Ref<Group>& group, std::span<Part* const> parts,
                         filters::BatchOutcome outcome, Instant began)
    : layer_(layer),
      group_(group),
      history_(parts.front()->history),
      began_(began),
      queued_size_(group ? parts.size() : 0) {
    slots_.reserve(parts.size());
    for (Part* const part : parts) {
        part->enter(*this, outcome);
        // `received` is the client's original body, which a call with a single part may forward unchanged.
        // Discard that body once the part shares a call, because the part may later be resent alone. The
        // resend must carry the timestamps that Outrider added to the item, so that it overwrites the first
        // copy. The original body lacks those timestamps.
        if (parts.size() > 1 || !layer->settings_.keeps_format()) part->item.received.clear();
        slots_.push_back({part, part->request, std::move(part->item), part->target});
    }
}

// ---- the request ------------------------------------------------------------------------------------------

void BatchLayer::Batch::begin() {
    layer_->metrics_.size->observe(slots_.size());
    head_owner_ = slots_.front().request;
    for (const Slot& slot : slots_) {
        if (deadline_of_part(*slot.request) > deadline_of_part(*head_owner_)) head_owner_ = slot.request;
    }

    request_ = layer_->worker_.new_request();
    request_->begin_batch(*head_owner_);
    write_head();
    compose_body();
    if (group_) {
        ++group_->batches;
        group_->calls.push_back(&request_->endpoint);
        request_->batch_calls = &group_->calls;
    }

    const config::RouteSettings& route = *request_->route->settings;
    if (const auto left = request_->time_left(began_); left || route.timeout != Duration(0))
        layer_->worker_.loop().schedule(call_deadline_, left.value_or(route.timeout_or_default()));
    call_ = layer_->next_->handle(request_, *this);
    call_->start();
}

// Turns one part's request headers into those of the batch. The idempotency key is dropped, because it covers
// only that part's request. Accept-Encoding is dropped if this layer must be able to read the response.
void BatchLayer::Batch::write_head() {
    const config::BatchSettings& settings = layer_->settings_;
    http::RequestHead& head = request_->head();
    for (http::FieldRef& field : head.all()) {
        const std::string_view name = head.name(field);
        const bool drops_codings = iequals(name, "Accept-Encoding") &&
                                   (!passes_through() || (!group_ && !can_inflate_all(head.value(field))));
        const bool describes_transfer =
            field.id == http::FieldId::kTrailer || field.id == http::FieldId::kExpect;
        const bool type_changes = field.id == http::FieldId::kContentType && !settings.keeps_format();
        const bool encoding_changes =
            slots_.front().item.received.empty() && iequals(name, "Content-Encoding");
        const bool carries_key = filters::is_key_field(*request_->route->settings, head, name);
        field.dropped |=
            describes_transfer || type_changes || drops_codings || encoding_changes || carries_key;
    }

    filters::Context& context = request_->context;
    if (!settings.keeps_format()) {
        const bool ndjson = settings.format == BatchFormat::kNdjson;
        context.edits.added.add("Content-Type", ndjson ? "application/x-ndjson" : "application/json");
    }

    if (!settings.path.empty())
        context.target = request_->arena.join({settings.path, head.query().empty() ? "" : "?", head.query()});
    if (!passes_through())
        context.target =
            request_->arena.copy(filters::without_parameters(context.target, settings.ignore_query));
}

std::vector<const filters::BatchItem*> BatchLayer::Batch::items() const {
    std::vector<const filters::BatchItem*> all;
    all.reserve(slots_.size());
    for (const Slot& slot : slots_)
        all.push_back(&slot.item);
    return all;
}

// Builds the call's body from the remaining parts. Must not be called after the body was sent.
void BatchLayer::Batch::compose_body() {
    request_->repeatable = true;
    request_->attempt_end.reset();
    request_->send_before.reset();
    for (const Slot& slot : slots_) {
        request_->repeatable = *request_->repeatable && slot.request->repeatable.value_or(false);
        // If any part has an idempotency key, the whole call follows the rules for requests with a key.
        if (const std::optional<Instant> end = slot.request->attempt_end)
            request_->attempt_end = std::min(request_->attempt_end.value_or(*end), *end);
        if (const std::optional<Instant> end = slot.request->send_before)
            request_->send_before = std::min(request_->send_before.value_or(*end), *end);
    }

    const std::string& received = slots_.front().item.received;
    request_->body.replace(received.empty() ? filters::batch_body(layer_->settings_.format, items())
                                            : received);
    http::RequestHead& head = request_->head();
    head.framing = http::Framing::kLength;
    head.content_length = request_->body.size();
}

void BatchLayer::Batch::on_progress(Progress progress) {
    if (queued_size_ != 0) group_->set_stalled(progress == Progress::kWaiting);

    // If the call may be rejected and resent in halves (send_halves()), tell the parts that it is still being
    // sent. A request whose client has disconnected is canceled soon after it is reported as sent. Its item
    // would then be missing from the resend.
    if (progress == Progress::kSent && may_need_halves()) {
        progress = Progress::kSending;
        layer_->worker_.loop().schedule(clients_check_timer_, kBatchClientsCheckInterval);
    }
    for (const Slot& slot : slots_) {
        if (slot.part == nullptr) continue;
        slot.request->endpoint = request_->endpoint;
        slot.request->waits_for = request_->waits_for;
        slot.part->sink().on_progress(progress);
    }
}

// Asks every part, even after one is not ready, so that they all claim their idempotency keys concurrently.
bool BatchLayer::Batch::prepare_to_send(SendTime when) {
    bool all_ready = true;
    for (const Slot& slot : slots_) {
        if (slot.part != nullptr && !slot.part->prepare_to_send(when)) all_ready = false;
    }
    return all_ready;
}

// ---- canceled parts, and the end of the call --------------------------------------------------------------

void BatchLayer::Batch::abandon(const Part& part) {
    std::ranges::find(slots_, &part, &Slot::part)->part = nullptr;
    if (!call_) return;
    copy_log_fields(*part.request);
    const auto has_left = [](const Slot& slot) { return slot.part == nullptr; };
    if (std::ranges::all_of(slots_, has_left)) {
        end_call();
        return;
    }

    if (request_->sent) {
        // The canceled part may have told its key store that its outcome is unknown. The call was already
        // sent, so the part's item can no longer be removed from the body. Forbid a retry of the call, which
        // would send that item again.
        request_->repeatable = false;
        part.request->outlives_client = true;
    } else {
        std::erase_if(slots_, has_left);
        compose_body();
        // The call may have been waiting only for this part to claim its idempotency key.
        resume_sending();
    }

    expire_unless_awaited();
}

// Setting `late` forbids further retries of the call. A retry that is already scheduled still goes ahead with
// this part's item, because its response can settle the outcome of the part's idempotency key.
void BatchLayer::Batch::time_out(Part& part, const Failed& failed) {
    request_->late = true;
    copy_log_fields(*part.request);
    part.sink().on_overdue(part.with_cause(failed));
    if (call_) expire_unless_awaited();
}

// A call that hangs must not block its queue after all its clients have given up.
void BatchLayer::Batch::check_clients() {
    const auto is_connected = [](const Slot& slot) { return !slot.request->client.has_value(); };
    if (std::ranges::any_of(slots_, is_connected)) {
        layer_->worker_.loop().schedule(clients_check_timer_, kBatchClientsCheckInterval);
    } else {
        unblock_queue();
    }
}

void BatchLayer::Batch::expire_unless_awaited() {
    if (std::ranges::none_of(slots_, &Slot::awaited))
        layer_->worker_.loop().schedule(call_deadline_, Duration(0));
}

// If the call has no total time limit and a client is still waiting, let the call continue, but stop it from
// blocking its queue. Otherwise, time the call out.
void BatchLayer::Batch::on_call_deadline() {
    if (!request_->context.time_left && std::ranges::any_of(slots_, &Slot::awaited)) {
        unblock_queue();
        return;
    }
    call_->expire();
}

void BatchLayer::Batch::on_overdue(const Failed& failed) {
    unblock_queue();
    for (const Slot& slot : slots_) {
        if (!slot.awaited()) continue;
        if (slot.request->owns_key()) {
            time_out(*slot.part, failed);
        } else {
            slot.part->fail(failed);
        }
    }
}

// Lets the group's next call begin.
void BatchLayer::Batch::unblock_queue() {
    if (queued_size_ == 0) return;
    group_->queue.finished(queued_size_, began_, layer_->worker_.loop().now(), /*responded=*/status_ != 0);
    layer_->last_duration_ = group_->queue.last_duration();
    queued_size_ = 0;
    std::erase(group_->calls, &request_->endpoint);
    group_->set_stalled(false);
    layer_->mark_changed(group_);
}

void BatchLayer::Batch::end_call() {
    layer_->worker_.loop().cancel(call_deadline_);
    layer_->worker_.loop().cancel(clients_check_timer_);
    call_.reset();
    unblock_queue();
    if (group_) {
        --group_->batches;
        layer_->mark_changed(group_);
    }
    for (const Slot& slot : slots_)
        copy_log_fields(*slot.request);
    layer_->worker_.loop().defer_delete(*this);
}

// Fills in a part's access-log fields.
void BatchLayer::Batch::copy_log_fields(Request& to) const {
    static_cast<RequestAttempts&>(to) = *request_;
}

// ---- the response -----------------------------------------------------------------------------------------

// Pauses the response for a slow client, but only if the response passes straight through to a single client.
// The call then stops counting against its queue's limit, so that this client does not delay other calls.
void BatchLayer::Batch::read_disable() {
    if (!call_ || !passes_through() || status_ == 0) return;
    unblock_queue();
    call_->read_disable();
}

void BatchLayer::Batch::read_enable() {
    if (call_ && passes_through()) call_->read_enable();
}

std::size_t BatchLayer::Batch::response_limit() const {
    return passes_through() ? only_part().sink().response_limit() : uv::TcpStream::kRead;
}

void BatchLayer::Batch::on_head(http::ResponseHead& head) {
    status_ = head.status;
    content_encoding_ = head.value_of("Content-Encoding");
    if (slots_.size() > 1) {
        fields_ = filters::fields_for_all_clients(head, *history_);
    } else if (!passes_through()) {
        fields_ = filters::fields_for_only_client(head);
    }
    line_hashes_ = filters::line_hashes(head);
    history_->gives_sessions |= filters::gives_session(head, head_owner_->context);

    if (passes_through()) {
        copy_log_fields(*only_part().request);
        only_part().record_other_attempts();
        only_part().sink().on_head(head);
    }
}

void BatchLayer::Batch::on_body(std::span<const std::string_view> slices, SliceLifetime valid) {
    if (passes_through()) {
        for (const std::string_view slice : slices) {
            body_truncated_ = body_truncated_ || response_body_.size() + slice.size() > kResponseMax ||
                              !request_->reserve_bytes(slice.size());
            if (!body_truncated_) response_body_.append(slice);
        }
        only_part().sink().on_body(slices, valid);
        return;
    }

    for (const std::string_view slice : slices) {
        const bool fits = response_body_.size() + slice.size() <= kResponseMax;
        if (!fits && slots_.size() > 1 && request_->route->settings->safe) {
            end_call();
            send_halves();
            return;
        }
        if (!fits || !request_->reserve_bytes(slice.size())) {
            const char* const detail = fits ? "Too many response bytes are already buffered."
                                            : "The response to the batch is larger than 8 MiB.";
            on_failed({.failure = Failure::kBatchResponse, .detail = detail, .may_have_executed = true});
            return;
        }
        response_body_.append(slice);
    }
}

void BatchLayer::Batch::on_failed(const Failed& failed) {
    end_call();
    fail_all(failed);
}

void BatchLayer::Batch::on_end(std::span<const http::Field> trailers) {
    end_call();
    const BatchMetrics& metrics = layer_->metrics_;
    Histogram* const durations = slots_.size() == 1 ? metrics.lone_duration : metrics.shared_duration;
    durations->observe(layer_->worker_.loop().now() - began_);

    if (passes_through()) {
        check_lone_response();
        only_part().end_response(trailers);
        return;
    }

    if (status_ / 100 != 2) {
        on_refused();
        return;
    }

    split_response();
}

// Formats one part's response headers as http::serialize_head() does. It starts from the headers of the
// call's response. Headers in `own` replace those of the same name, except that Set-Cookie values are added.
// A nonempty `content_type` replaces the call's Content-Type.
std::string BatchLayer::Batch::head_text(int status, std::string_view content_type, const Fields& own) const {
    std::string out(http::reason_phrase(status));
    out += "\r\n";
    const auto line = [&out](std::string_view name, std::string_view value) {
        out.append(name).append(": ").append(value).append("\r\n");
    };
    for (const auto& [name, value] : fields_) {
        const bool replaced = has_field(own, name) && !iequals(name, "Set-Cookie");
        if (!replaced && (content_type.empty() || !iequals(name, "Content-Type"))) line(name, value);
    }

    for (const auto& [name, value] : own)
        line(name, value);
    if (!content_type.empty() && !has_field(own, "Content-Type")) line("Content-Type", content_type);
    return out;
}

void BatchLayer::Batch::deliver_to_all(std::string_view content_type, std::string_view body) {
    const std::string head = head_text(status_, content_type, {});
    for (const Slot& slot : slots_)
        if (slot.part != nullptr) slot.part->deliver(status_, head, body);
}

void BatchLayer::Batch::fail_all(const Failed& failed) {
    for (const Slot& slot : slots_)
        if (slot.part != nullptr) slot.part->fail_later(failed);
}

// Handles a status other than 2xx. The body may quote any client's item, so it is forwarded only if the call
// had a single part.
void BatchLayer::Batch::on_refused() {
    if (slots_.size() == 1) {
        if (!content_encoding_.empty()) fields_.emplace_back("Content-Encoding", content_encoding_);
        deliver_to_all({}, response_body_);
        return;
    }

    filters::SecondTry second_try = filters::SecondTry::kMayDouble;
    if (request_->route->settings->safe) {
        second_try = filters::SecondTry::kSafe;
    } else if (layer_->settings_.atomic) {
        second_try = filters::SecondTry::kAtomic;
    }

    switch (filters::after_refusal(status_, response_body_, second_try)) {
        case filters::AfterRefusal::kShareStatus:
            for (const Slot& slot : slots_)
                slot.request->shares_error = true;
            deliver_to_all("application/problem+json",
                           problem_json({.status = status_, .detail = kRefusedWithOthers}));
            return;
        case filters::AfterRefusal::kSendHalves:
            send_halves();
            return;
        case filters::AfterRefusal::kUnknown:
            fail_all({.failure = Failure::kBatchRefused,
                      .detail = "The server responded with " + std::to_string(status_) +
                                " to a batch of several requests, and may have stored part of it. This "
                                "request may have taken effect, and was not sent again." +
                                (layer_->settings_.atomic ? "" : kAtomicAdvice),
                      .may_have_executed = true});
            return;
    }
}

// Returns the parts to the queue, which sends them in two smaller calls. Repeated halving isolates a bad
// item.
void BatchLayer::Batch::send_halves() {
    // The rejected call counts as not executed, unless an earlier attempt may have been executed, or the
    // server is InfluxDB, which stores the valid lines of a rejected call.
    not_executed_ = !request_->other_attempt_sent && layer_->settings_.format != BatchFormat::kInflux;
    std::vector<filters::BatchQueue::Member> members;
    for (Slot& slot : slots_) {
        if (slot.awaited()) {
            slot.part->item = std::move(slot.item);
            members.push_back(slot.part->member());
            slot.part->wait_again();
        } else if (slot.part != nullptr) {
            // A part whose client has timed out is not resent. It gets a timeout rather than the call's
            // status, which another part may have caused.
            slot.part->fail_later({Failure::kRouteTimeout});
        }
    }

    group_->queue.return_in_halves(members);
}

// Returns false if the body stays compressed.
bool BatchLayer::Batch::inflate_response() {
    std::optional<std::string> plain = filters::inflated(content_encoding_, response_body_, kResponseMax);
    if (!plain)
        return content_encoding_.empty() || iequals(content_encoding_, "identity") || response_body_.empty();
    response_body_ = std::move(*plain);
    return true;
}

// Records for each part's target whether the response could be split. Call this directly
// after BatchSplitter::split(), which sets surplus().
void BatchLayer::Batch::record_proof(bool split) {
    const filters::SplitProofs::Response response{.split = split,
                                                  .shared = slots_.size() > 1,
                                                  .safe = request_->route->settings->safe,
                                                  .surplus = layer_->splitter_.surplus()};
    for (const Slot& slot : slots_)
        layer_->proofs_.record(slot.target, response, layer_->worker_.loop().now());
}

// Learns whether a target supports batches, by trying to split the response to a call with a single part. The
// client gets that response unchanged either way.
void BatchLayer::Batch::check_lone_response() {
    if (status_ / 100 != 2) return;
    history_->headers.record(std::move(line_hashes_));
    UnreadCharge parser;
    if (body_truncated_ || !inflate_response() || !layer_->reserve_parser(parser, response_body_)) return;
    record_proof(layer_->splitter_.split(items(), response_body_, *history_).ok());
}

void BatchLayer::Batch::split_response() {
    const config::BatchSettings& settings = layer_->settings_;

    // A 204 means that the server executed the items and has no results to split. Reporting a failure would
    // make the clients send them again.
    const bool positional =
        settings.format == BatchFormat::kJsonArray || settings.format == BatchFormat::kNdjson;
    if (status_ == 204 && positional && !settings.envelope) {
        history_->headers.record(std::move(line_hashes_));
        deliver_to_all({}, {});
        return;
    }

    inflate_response();
    UnreadCharge parser;
    const bool has_memory = layer_->reserve_parser(parser, response_body_);
    const Result<filters::BatchSplitter::Parts> split =
        has_memory ? layer_->splitter_.split(items(), response_body_, *history_)
                   : Error{"there is not enough memory to parse the batch response"};
    if (has_memory && settings.keeps_format()) record_proof(split.ok());
    if (!split && slots_.size() > 1 && request_->route->settings->safe) {
        send_halves();
        return;
    }

    if (!split) {
        fail_all(
            {.failure = Failure::kBatchResponse, .detail = split.error().message, .may_have_executed = true});
        return;
    }

    const bool complete =
        std::ranges::all_of(split->parts, [](const auto& one) { return one.error.empty(); });
    if (complete) history_->headers.record(std::move(line_hashes_));

    const bool resends_unanswered = slots_.size() > 1 && request_->route->settings->safe;
    // JSON-RPC has no error for a whole list. go-ethereum refuses a long list with one error under the first
    // call's ID, so the answers in an incomplete response may not be about their own calls.
    if (!complete && resends_unanswered && settings.format == BatchFormat::kJsonRpc) {
        send_halves();
        return;
    }

    for (std::size_t i = 0; i < slots_.size(); ++i) {
        if (slots_[i].part == nullptr) continue;
        Part& part = *slots_[i].part;
        const filters::BatchSplitter::Part& result = split->parts[i];
        if (!result.error.empty()) {
            if (!resends_unanswered)
                part.fail(
                    {.failure = Failure::kBatchResponse, .detail = result.error, .may_have_executed = true});
            continue;
        }
        slots_[i].part = nullptr;
        const int status = result.status != 0 ? result.status : status_;
        const std::string body = result.joined();
        const bool retyped = !settings.keeps_format() && !body.empty();
        part.deliver(status, head_text(status, retyped ? "application/json" : "", result.fields), body);
    }
    // Only the parts without a valid result are left.
    if (resends_unanswered) send_halves();
}

}  // namespace outrider::proxy
