#include "proxy/layers/collapse_layer.h"

#include <algorithm>

#include "base/http/stored_head.h"
#include "filters/collapse/collapse_policy.h"
#include "proxy/layers/shared_body.h"
#include "proxy/layers/stored_response.h"
#include "proxy/request/request.h"
#include "proxy/request/worker_context.h"

namespace outrider::proxy {

namespace {

// A reader checks for backpressure after each piece of this size.
constexpr std::size_t kPiece = 64 * 1024;
// Upstream reads are disabled when all readers lag by this much.
constexpr std::uint64_t kReadDisableLag = 64 * 1024;

// The first request's timeout does not apply to the other readers, which may have more time.
bool affects_only_first(Failure failure) {
    return failure == Failure::kRouteTimeout;
}

}  // namespace

// Tracks one sink's position in the shared response.
class CollapseLayer::Reader final : public ResponseSource, public Linked {
  public:
    Reader(CollapseLayer& layer, const Ref<Request>& request, ResponseSink& sink)
        : ResponseSource(layer.worker_.loop(), sink), layer_(&layer), request_(request) {}

    void start() override;
    void read_disable() override;
    void read_enable() override;
    void expire() override;

    // Names the action that runs at the end of the turn.
    enum class DeferredAction : std::uint8_t { kSendAlone, kRestart, kFail, kAbortLagging };
    void defer(DeferredAction action, const Failed& failed = {});
    void run_deferred();
    void begin(const Group& group, bool first);
    void read();
    void fail(const Failed& failed);
    void detach_from_group();
    const Ref<Request>& request() const { return request_; }
    std::uint64_t position() const { return position_; }

  private:
    void cancel() override;
    void send_alone();

    const Ref<CollapseLayer> layer_;
    const Ref<Request> request_;
    Group* group_ = nullptr;
    ResponseHandle own_;  // a call of its own
    std::uint64_t position_ = 0;
    DeferredAction action_{};
    Failed failed_;
};

// Holds the shared call and its buffered response. The readers own the group together: the last one to
// leave cancels the call, and the group is freed after the event.
class CollapseLayer::Group final : private uv::DeferredDeletable, private ResponseSink, private Timer {
  public:
    Group(const Ref<CollapseLayer>& layer, std::string key) : layer_(layer), key_(std::move(key)) {}
    ~Group() override { layer_->worker_.release_bytes(held_); }

    // Starts the call with the first reader's request.
    void start_call(Reader& first);
    void join(Reader& reader) {
        readers_.push_back(&reader);
        reader.sink().on_progress(progress_);
    }
    void leave(Reader& reader);
    bool full() const { return readers_.size() >= kReadersMax; }
    // Disables or enables upstream reads, depending on the readers' lag.
    void pace();
    void trim();

    // True if the call is active and was made for this reader's request.
    bool calls_for(const Reader& reader) const { return call_ && first_ == &reader; }
    // True if the response is not shared, and streams directly to this reader.
    bool streams_to(const Reader& reader) const { return alone_ && calls_for(reader); }
    ResponseSource& call() { return *call_; }

    int status() const { return status_; }
    const std::string& head() const { return head_; }
    http::Framing framing() const { return framing_; }
    std::uint64_t length() const { return length_; }
    const SharedBody& body() const { return body_; }
    bool ended() const { return ended_; }
    std::span<const http::Field> trailers() const { return trailers_; }

  private:
    void on_progress(Progress progress) override {
        progress_ = progress;
        for (Reader* const reader : readers_)
            reader->sink().on_progress(progress);
    }
    void on_informational(http::ResponseHead& head) override;
    void on_head(http::ResponseHead& head) override;
    void on_body(std::span<const std::string_view> slices, SliceLifetime valid) override;
    void on_end(std::span<const http::Field> trailers) override;
    void on_failed(const Failed& failed) override;
    bool blocked() const override { return alone_ && first_->sink().blocked(); }
    std::size_t response_limit() const override {
        return alone_ ? first_->sink().response_limit() : uv::TcpStream::kRead;
    }
    // Fires at the first reader's deadline, after that reader has left.
    void on_timeout(Instant now) override;
    void close();
    void account_bytes();
    bool may_share(http::ResponseHead& head) const;

    const Ref<CollapseLayer> layer_;
    const std::string key_;
    ResponseHandle call_;
    Reader* first_ = nullptr;  // null: it has left
    std::vector<Reader*> readers_;
    Progress progress_ = Progress::kSending;
    bool open_ = true;     // accepts new readers
    bool alone_ = false;   // only for the first reader
    bool shared_ = false;  // buffered for several readers
    int status_ = 0;
    std::string head_;  // http::serialize_head()
    http::Framing framing_{};
    std::uint64_t length_ = 0;
    SharedBody body_;
    std::size_t held_ = 0;  // bytes charged to the worker
    std::vector<http::Field> trailers_;
    std::string trailer_text_;
    bool ended_ = false;
    bool read_disabled_ = false;  // every reader is behind
};

CollapseLayer::CollapseLayer(WorkerContext& worker, std::vector<std::string> vary, Counter& collapsed,
                             Ref<Layer> next)
    : worker_(worker), vary_(std::move(vary)), collapsed_(collapsed), next_(std::move(next)) {}

CollapseLayer::~CollapseLayer() = default;

ResponseHandle CollapseLayer::handle(const Ref<Request>& request, ResponseSink& sink) {
    if (request->context.collapse_key.empty()) return next_->handle(request, sink);
    return ResponseHandle(new Reader(*this, request, sink));
}

void CollapseLayer::on_turn_end() {
    while (Reader* const reader = deferred_.front()) {
        reader->leave_list();
        if (reader->has_sink()) reader->run_deferred();
    }
}

// ---- a reader ---------------------------------------------------------------------------------------------

void CollapseLayer::Reader::start() {
    const std::string key(request_->context.collapse_key);
    const auto found = layer_->open_.find(key);
    if (found == layer_->open_.end() ? layer_->open_.size() >= kGroupsMax : found->second->full()) {
        send_alone();
        return;
    }
    if (found != layer_->open_.end()) {
        group_ = found->second;
        return group_->join(*this);
    }
    group_ = new Group(layer_, key);
    layer_->open_.emplace(key, group_);
    group_->start_call(*this);
}

void CollapseLayer::Reader::send_alone() {
    own_ = layer_->next_->handle(request_, sink());
    own_->start();
}

void CollapseLayer::Reader::read_disable() {
    if (own_) {
        own_->read_disable();
    } else if (group_ && group_->streams_to(*this)) {
        group_->call().read_disable();
    }
}

void CollapseLayer::Reader::read_enable() {
    if (own_) {
        own_->read_enable();
    } else if (group_ && group_->streams_to(*this)) {
        group_->call().read_enable();
    } else if (Group* const group = group_) {
        read();
        group->trim();
        group->pace();
    }
}

void CollapseLayer::Reader::expire() {
    if (own_) {
        own_->expire();
    } else if (group_ && group_->calls_for(*this)) {
        group_->call().expire();
    } else {
        fail({Failure::kRouteTimeout, {}, {}, false});
    }
}

void CollapseLayer::Reader::fail(const Failed& failed) {
    detach_from_group();
    take_sink().on_failed(failed);
}

void CollapseLayer::Reader::cancel() {
    leave_list();
    own_.reset();
    detach_from_group();
}

void CollapseLayer::Reader::detach_from_group() {
    if (Group* const group = std::exchange(group_, nullptr)) group->leave(*this);
}

void CollapseLayer::Reader::defer(DeferredAction action, const Failed& failed) {
    action_ = action;
    failed_ = failed;
    layer_->deferred_.push_back(*this);
    loop().add_turn_end(*layer_);
}

void CollapseLayer::Reader::run_deferred() {
    const auto count = [this] {
        request_->context.flags.set(filters::Flag::kCL);
        layer_->collapsed_.add();
    };
    switch (action_) {
        case DeferredAction::kSendAlone:
            send_alone();
            break;
        case DeferredAction::kRestart:
            detach_from_group();
            start();
            break;
        case DeferredAction::kFail:
            if (!request_->context.flags.has(filters::Flag::kCL)) count();
            fail(failed_);
            break;
        case DeferredAction::kAbortLagging:  // its next bytes were evicted
            fail({Failure::kReaderBehind, {}, {}, false});
            break;
    }
}

void CollapseLayer::Reader::begin(const Group& group, bool first) {
    if (!first) {
        request_->context.flags.set(filters::Flag::kCL);
        layer_->collapsed_.add();
    }
    http::StoredHead kept;
    if (!kept.parse(group.head(), group.status())) return fail(unstorable_head());
    kept.head().framing = group.framing();
    kept.head().content_length = group.length();
    sink().on_head(kept.head());
}

// Delivers as much as the client accepts.
void CollapseLayer::Reader::read() {
    const Group* const group = group_;
    if (group == nullptr) return;
    const SharedBody& body = group->body();
    if (position_ < body.begin()) return;  // will be aborted
    while (has_sink() && position_ < body.end() && !sink().blocked()) {
        const std::string_view piece = body.from(position_, kPiece);
        position_ += piece.size();
        sink().on_body({&piece, 1}, SliceLifetime::kReturn);
        if (position_ < body.end()) layer_->worker_.loop().flush();  // to detect backpressure
    }
    if (group->ended() && position_ == body.end()) take_sink().on_end(group->trailers());
}

// ---- the group --------------------------------------------------------------------------------------------

void CollapseLayer::Group::start_call(Reader& first) {
    first_ = &first;
    readers_.push_back(first_);
    call_ = layer_->next_->handle(first.request(), *this);
    call_->start();
}

void CollapseLayer::Group::close() {
    if (std::exchange(open_, false)) layer_->open_.erase(key_);
}

void CollapseLayer::Group::leave(Reader& reader) {
    std::erase(readers_, &reader);
    const bool was_first = first_ == &reader;
    if (was_first) first_ = nullptr;
    if (readers_.empty()) {
        close();
        call_.reset();
        layer_->worker_.loop().cancel(*this);
        return layer_->worker_.loop().defer_delete(*this);
    }
    if (!call_) return;
    if (was_first) {
        reader.request()->outlives_client = true;
        if (const auto left = reader.request()->time_left(layer_->worker_.loop().now()))
            layer_->worker_.loop().schedule(*this, *left);
    }
    if (shared_) {
        trim();
        pace();
    }
}

void CollapseLayer::Group::on_timeout(Instant) {
    if (call_) call_->expire();
}

void CollapseLayer::Group::on_informational(http::ResponseHead& head) {
    if (first_ != nullptr) first_->sink().on_informational(head);
}

bool CollapseLayer::Group::may_share(http::ResponseHead& head) const {
    if (head.framing == http::Framing::kLength && head.content_length > kKeptMax) return false;
    std::vector<policy::FieldView> fields;
    fields.reserve(head.all().size());
    for (const http::FieldRef& f : head.all())
        fields.push_back({head.name(f), head.value(f)});
    return policy::why_not_shared({head.status, fields}, layer_->vary_) == policy::NotShared::kNone;
}

void CollapseLayer::Group::on_head(http::ResponseHead& head) {
    close();
    if (!may_share(head) || (readers_.size() == 1 && first_ != nullptr)) {
        for (Reader* const reader : std::vector(readers_)) {
            if (reader == first_) continue;
            reader->detach_from_group();
            reader->defer(Reader::DeferredAction::kSendAlone);
        }
        if (first_ == nullptr) return;
        alone_ = true;
        first_->sink().on_head(head);
        return;
    }
    shared_ = true;
    // This field only announces trailers, and a stored head has no framing fields.
    for (http::FieldRef& f : head.all())
        f.dropped |= f.id == http::FieldId::kTrailer;
    head_ = http::serialize_head(head);
    status_ = head.status;
    framing_ = head.framing;
    length_ = head.content_length;
    for (Reader* const reader : std::vector(readers_))
        if (reader->has_sink()) reader->begin(*this, reader == first_);
}

void CollapseLayer::Group::on_body(std::span<const std::string_view> slices, SliceLifetime valid) {
    if (alone_) {
        first_->sink().on_body(slices, valid);
        return;
    }
    for (const std::string_view s : slices)
        body_.append(s);
    for (Reader* const reader : std::vector(readers_))
        reader->read();
    trim();
    pace();
}

void CollapseLayer::Group::on_end(std::span<const http::Field> trailers) {
    if (alone_) {
        first_->take_sink().on_end(trailers);
        return;
    }
    ended_ = true;
    std::size_t size = 0;
    for (const http::Field& f : trailers)
        size += f.name.size() + f.value.size();
    trailer_text_.reserve(size);  // so that it never moves
    const auto keep = [this](std::string_view text) {
        trailer_text_.append(text);
        return std::string_view(trailer_text_).substr(trailer_text_.size() - text.size());
    };
    for (const http::Field& f : trailers) {
        const std::string_view name = keep(f.name);
        trailers_.push_back({name, keep(f.value)});
    }
    call_.reset();
    for (Reader* const reader : std::vector(readers_))
        reader->read();
}

void CollapseLayer::Group::on_failed(const Failed& failed) {
    close();
    call_.reset();
    Reader* const first = first_;
    for (Reader* const reader : readers_) {
        if (reader != first)
            reader->defer(!shared_ && affects_only_first(failed.failure) ? Reader::DeferredAction::kRestart
                                                                         : Reader::DeferredAction::kFail,
                          failed);
    }
    if (first != nullptr) first->fail(failed);
}

void CollapseLayer::Group::account_bytes() {
    const std::size_t size = body_.size();
    if (size <= held_) {
        layer_->worker_.release_bytes(held_ - size);
        held_ = size;
    } else if (layer_->worker_.reserve_bytes(size - held_)) {
        held_ = size;
    }
}

// Drops the bytes that all readers have consumed, and aborts the readers that lag too far.
void CollapseLayer::Group::trim() {
    std::uint64_t taken = body_.end();
    for (Reader* const reader : readers_)
        taken = std::min(taken, reader->position());
    body_.drop_before(taken);
    account_bytes();
    const bool no_room = body_.size() > held_;
    if (body_.size() <= kKeptMax && !no_room) return;
    body_.drop_before(no_room ? body_.end() : body_.end() - kKeptMax);
    account_bytes();
    for (Reader* const reader : readers_) {
        if (reader->position() < body_.begin()) reader->defer(Reader::DeferredAction::kAbortLagging);
    }
}

void CollapseLayer::Group::pace() {
    if (!call_) return;
    const bool behind =
        !readers_.empty() && std::all_of(readers_.begin(), readers_.end(), [&](Reader* const reader) {
            return body_.end() - reader->position() >= kReadDisableLag;
        });
    if (behind == read_disabled_) return;
    read_disabled_ = behind;
    if (behind) return call_->read_disable();
    call_->read_enable();
}

}  // namespace outrider::proxy
