#include "proxy/idempotency/lookup_get.h"

#include <algorithm>
#include <utility>
#include <vector>

#include <fmt/format.h>

#include "base/bytes.h"
#include "base/contains.h"
#include "config/text/credentials.h"
#include "filters/compared_fields.h"
#include "proxy/request/worker_context.h"

namespace outrider::proxy {
namespace {
namespace lookup_get {

// Returns true for a header that describes the POST's body, could make the GET a write or change its answer,
// or is valid only once.
bool is_only_for_post(std::string_view field_name, std::string_view value) {
    constexpr std::string_view kNames[] = {
        "accept-encoding", "cache-control", "digest",      "dpop", "expect",  "pragma",
        "prefer",          "range",         "repr-digest", "te",   "trailer", "transfer-encoding"};
    const std::string name = to_lower(field_name);
    if (name == "accept") return value.find("json") == std::string_view::npos;
    return name.starts_with("content-") || name.starts_with("if-") ||
           name.find("method") != std::string::npos || contains(kNames, name) ||
           config::varies_per_request(name);
}

LookupGet::Result unclear(std::string why) {
    return {.answer = {.text = std::move(why)}};
}

}  // namespace lookup_get
}  // namespace

LookupGet::LookupGet(WorkerContext& worker, const Request& post, filters::LookupQuestion question, Done done)
    : worker_(worker),
      question_(std::move(question)),
      done_(std::move(done)),
      request_(worker.new_request()) {
    copy_request(post);
}

// The head keeps the POST's path, so that a balancer that hashes it picks the same endpoint. Only
// context.target is sent.
void LookupGet::copy_request(const Request& post) {
    static_cast<RequestRouting&>(*request_) = post;
    request_->began = worker_.loop().now();
    request_->hooks = post.hooks;
    request_->is_lookup = true;
    request_->body.replace({});

    constexpr std::string_view kMethod = "GET";
    const std::string bytes = std::string(post.head().bytes, post.head().bytes_size).append(kMethod);
    std::vector<http::FieldRef> fields(post.context.edits.received_fields().begin(),
                                       post.context.edits.received_fields().end());
    Arena& arena = request_->arena;
    http::RequestHead& head = request_->own_head() = post.head();
    head.method = http::Method::kGet;
    head.method_begin = head.bytes_size;
    head.method_size = kMethod.size();
    head.bytes = bytes.data();
    head.bytes_size = static_cast<std::uint32_t>(bytes.size());
    head.fields = fields.data();
    head.framing = http::Framing::kNone;
    head.content_length = 0;
    head.expects_continue = false;
    head.has_trailer_field = false;
    head.keep_alive = true;
    head.replace_path(arena.copy(post.head().path_and_query()));
    request_->own_storage().keep(head);
    request_->head_charge.set(worker_.budget(), sizeof(Request) + request_->own_storage().capacity());

    filters::Context& context = request_->context;
    static_cast<filters::SharedContext&>(context) = post.context;
    for (std::string_view* const text :
         {&context.peer_ip, &context.caller, &context.authority, &context.request_id})
        *text = arena.copy(*text);
    context.target = arena.copy(question_.target);
    context.route_spelling = {};
    context.trace = nullptr;
    context.time_left.reset();
    context.from_member = post.context.from_member;
    context.from_balancer = post.context.from_balancer;
    context.arena = &arena;
    context.edits.begin(head);
    context.request = &context.edits.head();

    for (std::size_t i = 0; i < fields.size(); ++i) {
        http::FieldRef& field = context.request->all()[i];
        field.dropped = post.head().all()[i].dropped ||
                        filters::is_key_field(post.context, head.name(field)) ||
                        lookup_get::is_only_for_post(head.name(field), head.value(field));
    }
    filters::Additions& added = context.edits.added;
    bool has_accept = context.request->find(http::FieldId::kAccept) != nullptr;
    for (const http::Field& field : post.context.edits.added.all()) {
        if (lookup_get::is_only_for_post(field.name, field.value)) continue;
        added.add(arena.copy(field.name), arena.copy(field.value));
        has_accept = has_accept || iequals(field.name, "Accept");
    }
    if (!has_accept) added.add("Accept", "application/json");
    added.add("Cache-Control", "no-cache");
}

void LookupGet::start() {
    worker_.loop().schedule(deadline_, request_->route->settings->timeout_or_default());
    call_ = CallLayer(worker_).handle(request_, *this);
    call_->start();
}

void LookupGet::start_in_background() {
    is_in_background_ = true;
    worker_.background().push_back(owner_link());
    start();
}

void LookupGet::finish(Result result) {
    call_.reset();
    worker_.loop().cancel(deadline_);
    done_(result);
    if (is_in_background_) end();
}

void LookupGet::end() {
    call_.reset();
    worker_.loop().cancel(deadline_);
    worker_.loop().defer_delete(*this);
}

void LookupGet::on_deadline() {
    const uv::Loop::Event event(worker_.loop());
    finish(lookup_get::unclear("got no response in time"));
}

// The POST that waits for this GET needs some of the route's timeout too.
void LookupGet::on_progress(Progress progress) {
    if (progress != Progress::kSent) return;
    const Duration limit = std::min(kResponseTimeMax, request_->route->settings->timeout_or_default() / 2);
    uv::Loop& loop = worker_.loop();
    loop.timers().schedule(deadline_, std::min(deadline_.deadline(), loop.now() + limit));
}

void LookupGet::on_head(http::ResponseHead& head) {
    status_ = head.status;
    is_private_ = to_lower(head.value_of("Cache-Control")).find("no-store") != std::string::npos;
    // A proxy's 404 says nothing about the request.
    if (status_ == 404 && head.value_of("Proxy-Status").find("error=") != std::string_view::npos)
        finish(lookup_get::unclear("got 404 from a proxy"));
}

void LookupGet::on_body(std::span<const std::string_view> slices, SliceLifetime) {
    for (const std::string_view slice : slices) {
        if (body_.size() + slice.size() > filters::kLookupBodyMax || !request_->reserve_bytes(slice.size())) {
            finish(lookup_get::unclear("returned more than 1 MiB, or more than the memory budget has left"));
            return;
        }
        body_ += slice;
    }
}

void LookupGet::on_end(std::span<const http::Field>) {
    finish({.answer = filters::read_answer(question_, status_, body_), .is_private = is_private_});
}

void LookupGet::on_failed(const Failed& failed) {
    Result result = lookup_get::unclear(fmt::format("failed: {}", problem_for(failed.failure).hint.cause));
    result.is_unsent = !request_->sent;
    finish(std::move(result));
}

}  // namespace outrider::proxy
