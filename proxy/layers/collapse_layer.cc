#include "proxy/layers/collapse_layer.h"

#include <algorithm>

#include "base/check.h"
#include "base/http/stored_head.h"
#include "filters/collapse/collapse_policy.h"
#include "proxy/layers/shared_body.h"
#include "proxy/request/request.h"
#include "proxy/request/worker_context.h"

namespace outrider::proxy {

namespace {

// A reader checks for backpressure after each piece of this size.
constexpr std::size_t kPiece = 64 * 1024;
// The upstream is paused when all readers lag by this much.
constexpr std::uint64_t kPauseLag = 64 * 1024;

// The first request's timeout does not apply to the other readers, which may have more time.
bool affects_only_first(Failure failure) {
    return failure == Failure::kRouteTimeout;
}

}  // namespace

// Tracks one sink's position in the shared response.
class CollapseLayer::Reader final : public RefCounted, public ResponseSource {
  public:
    Reader(CollapseLayer& layer, const Ref<Request>& request, ResponseSink& sink)
        : layer_(&layer), request_(request), sink_(&sink), held_by_sink_(this) {}

    ~Reader() override;

    void start() override;
    void pause() override;
    void resume() override;
    void expire() override;

    // Names the action that runs at the end of the turn.
    enum class DeferredAction : std::uint8_t { kSendAlone, kRestart, kFail, kAbortLagging };
    void defer(DeferredAction action, const Failed& failed = {});
    void run_deferred();
    void begin(const Group& group, bool first);
    void read();
    void end(std::span<const http::Field> trailers);
    void fail(const Failed& failed);
    bool has_sink() const { return sink_ != nullptr; }
    ResponseSink& sink() { return *sink_; }
    const Ref<Request>& request() const { return request_; }
    std::uint64_t position() const { return position_; }

  private:
    void leave() override;
    void leave_group();
    void send_alone();

    const Ref<CollapseLayer> layer_;
    const Ref<Request> request_;
    ResponseSink* sink_;  // null once released or finished
    Ref<Reader> held_by_sink_;
    Ref<Group> group_;
    ResponseHandle own_;  // a call of its own
    std::uint64_t position_ = 0;
    DeferredAction action_{};
    Failed failed_;
};

// Holds the shared call and its buffered response.
class CollapseLayer::Group final : public RefCounted, private ResponseSink, private Timer {
  public:
    Group(const Ref<CollapseLayer>& layer, std::string key) : layer_(layer), key_(std::move(key)) {}
    ~Group() override { layer_->worker_.release_bytes(held_); }

    // Starts the call with the first reader's request.
    void start_call(const Ref<Reader>& first);
    void join(const Ref<Reader>& reader) {
        readers_.push_back(reader);
        reader->sink().on_progress(progress_);
    }
    void leave(Reader& reader);
    bool full() const { return readers_.size() >= kReadersMax; }
    // Pauses or resumes the upstream, depending on the readers' lag.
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
        for (const Ref<Reader>& reader : readers_)
            if (reader->has_sink()) reader->sink().on_progress(progress);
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
    std::vector<Ref<Reader>> readers_;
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
    bool paused_ = false;  // every reader is behind
};

CollapseLayer::CollapseLayer(WorkerContext& worker, std::vector<std::string> vary, Counter& collapsed,
                             Ref<Layer> next)
    : worker_(worker), vary_(std::move(vary)), collapsed_(collapsed), next_(std::move(next)) {}

CollapseLayer::~CollapseLayer() = default;

ResponseHandle CollapseLayer::handle(const Ref<Request>& request, ResponseSink& sink) {
    if (request->context.collapse_key.empty()) return next_->handle(request, sink);
    return ResponseHandle(new Reader(*this, request, sink));
}

void CollapseLayer::defer(const Ref<Reader>& reader) {
    deferred_.push_back(reader);
    worker_.loop().add_turn_end(*this);
}

void CollapseLayer::on_turn_end() {
    for (const Ref<Reader>& reader : std::exchange(deferred_, {}))  // they keep the layer
        if (reader->has_sink()) reader->run_deferred();
}

// ---- a reader ---------------------------------------------------------------------------------------------

CollapseLayer::Reader::~Reader() = default;

void CollapseLayer::Reader::start() {
    const std::string key(request_->context.collapse_key);
    const auto found = layer_->open_.find(key);
    if (found == layer_->open_.end() ? layer_->open_.size() >= kGroupsMax : found->second->full()) {
        send_alone();
        return;
    }
    const Ref<Reader> self(this);
    if (found != layer_->open_.end()) {
        group_ = Ref<Group>(found->second);
        group_->join(self);
        return;
    }
    group_ = Ref<Group>(new Group(layer_, key));
    layer_->open_.emplace(key, group_.get());
    const Ref<Group> group = group_;
    group->start_call(self);
}

void CollapseLayer::Reader::send_alone() {
    own_ = layer_->next_->handle(request_, *sink_);
    own_->start();
}

void CollapseLayer::Reader::pause() {
    if (own_) {
        own_->pause();
    } else if (group_ && group_->streams_to(*this)) {
        group_->call().pause();
    }
}

void CollapseLayer::Reader::resume() {
    if (own_) {
        own_->resume();
    } else if (group_ && group_->streams_to(*this)) {
        group_->call().resume();
    } else if (group_) {
        const Ref<Reader> self(this);
        const Ref<Group> group = group_;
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
    } else if (sink_ != nullptr) {
        fail({Failure::kRouteTimeout, {}, {}, false});
    }
}

void CollapseLayer::Reader::end(std::span<const http::Field> trailers) {
    std::exchange(sink_, nullptr)->on_end(trailers);
}

void CollapseLayer::Reader::fail(const Failed& failed) {
    const Ref<Reader> self(this);
    ResponseSink* const sink = std::exchange(sink_, nullptr);
    leave_group();
    sink->on_failed(failed);
}

void CollapseLayer::Reader::leave() {
    const Ref<Reader> self = std::move(held_by_sink_);
    sink_ = nullptr;
    own_.reset();
    leave_group();
}

void CollapseLayer::Reader::leave_group() {
    if (const Ref<Group> group = std::move(group_)) group->leave(*this);
}

void CollapseLayer::Reader::defer(DeferredAction action, const Failed& failed) {
    action_ = action;
    failed_ = failed;
    layer_->defer(Ref<Reader>(this));
}

void CollapseLayer::Reader::run_deferred() {
    const auto count = [this] {
        request_->context.flags.set(filters::Flag::kCL);
        layer_->collapsed_.add();
    };
    switch (action_) {
        case DeferredAction::kSendAlone:
            leave_group();
            send_alone();
            break;
        case DeferredAction::kRestart:
            leave_group();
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
    require(kept.parse(group.head(), group.status()), "a head that was just stored must parse");
    kept.head().framing = group.framing();
    kept.head().content_length = group.length();
    sink_->on_head(kept.head());
}

// Delivers as much as the client accepts. The end comes last, because the sink may then release this reader.
void CollapseLayer::Reader::read() {
    const Ref<Group> group = group_;
    if (!group || sink_ == nullptr) return;
    const SharedBody& body = group->body();
    if (position_ < body.begin()) return;  // will be aborted
    while (sink_ != nullptr && position_ < body.end() && !sink_->blocked()) {
        const std::string_view piece = body.from(position_, kPiece);
        position_ += piece.size();
        sink_->on_body({&piece, 1}, SliceLifetime::kReturn);
        if (position_ < body.end()) layer_->worker_.loop().flush();  // to detect backpressure
    }
    if (sink_ != nullptr && group->ended() && position_ == body.end()) end(group->trailers());
}

// ---- the group --------------------------------------------------------------------------------------------

void CollapseLayer::Group::start_call(const Ref<Reader>& first) {
    first_ = first.get();
    readers_.push_back(first);
    call_ = layer_->next_->handle(first->request(), *this);
    call_->start();
}

void CollapseLayer::Group::close() {
    if (std::exchange(open_, false)) layer_->open_.erase(key_);
}

void CollapseLayer::Group::leave(Reader& reader) {
    std::erase_if(readers_, [&](const Ref<Reader>& r) { return r.get() == &reader; });
    const bool was_first = first_ == &reader;
    if (was_first) first_ = nullptr;
    if (readers_.empty()) {
        close();
        call_.reset();
        return;
    }
    if (!call_) return;
    if (was_first) {
        if (const auto left = reader.request()->time_left(layer_->worker_.loop().now()))
            layer_->worker_.loop().schedule(*this, *left);
    }
    if (shared_) {
        trim();
        pace();
    }
}

void CollapseLayer::Group::on_timeout(Instant) {
    const Ref<Group> self(this);
    const uv::Loop::Event event(layer_->worker_.loop());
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
    const Ref<Group> self(this);
    close();
    if (!may_share(head) || (readers_.size() == 1 && first_ != nullptr)) {
        for (const Ref<Reader>& reader : readers_) {
            if (reader.get() != first_) reader->defer(Reader::DeferredAction::kSendAlone);
        }
        if (first_ == nullptr) {
            call_.reset();
            return;
        }
        std::erase_if(readers_, [&](const Ref<Reader>& r) { return r.get() != first_; });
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
    const std::vector<Ref<Reader>> readers = readers_;
    for (const Ref<Reader>& reader : readers)
        if (reader->has_sink()) reader->begin(*this, reader.get() == first_);
}

void CollapseLayer::Group::on_body(std::span<const std::string_view> slices, SliceLifetime valid) {
    if (alone_) {
        first_->sink().on_body(slices, valid);
        return;
    }
    const Ref<Group> self(this);
    for (const std::string_view s : slices)
        body_.append(s);
    const std::vector<Ref<Reader>> readers = readers_;
    for (const Ref<Reader>& reader : readers)
        reader->read();
    trim();
    pace();
}

void CollapseLayer::Group::on_end(std::span<const http::Field> trailers) {
    if (alone_) {
        first_->end(trailers);
        return;
    }
    const Ref<Group> self(this);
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
    const std::vector<Ref<Reader>> readers = readers_;
    for (const Ref<Reader>& reader : readers)
        reader->read();
}

void CollapseLayer::Group::on_failed(const Failed& failed) {
    const Ref<Group> self(this);
    close();
    call_.reset();
    Reader* const first = first_;
    for (const Ref<Reader>& reader : readers_) {
        if (reader.get() != first)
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
    for (const Ref<Reader>& reader : readers_)
        taken = std::min(taken, reader->position());
    body_.drop_before(taken);
    account_bytes();
    const bool no_room = body_.size() > held_;
    if (body_.size() <= kKeptMax && !no_room) return;
    body_.drop_before(no_room ? body_.end() : body_.end() - kKeptMax);
    account_bytes();
    for (const Ref<Reader>& reader : readers_) {
        if (reader->position() < body_.begin()) reader->defer(Reader::DeferredAction::kAbortLagging);
    }
}

void CollapseLayer::Group::pace() {
    if (!call_) return;
    const bool behind =
        !readers_.empty() && std::all_of(readers_.begin(), readers_.end(), [&](const Ref<Reader>& reader) {
            return body_.end() - reader->position() >= kPauseLag;
        });
    if (behind == paused_) return;
    paused_ = behind;
    behind ? call_->pause() : call_->resume();
}

}  // namespace outrider::proxy
