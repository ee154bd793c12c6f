#include "proxy/request/shared.h"

#include <algorithm>

#include "base/check.h"
#include "base/http/kept_head.h"
#include "filters/policy/collapse.h"
#include "proxy/request/request.h"
#include "proxy/request/shared_body.h"
#include "proxy/worker.h"

namespace outrider::proxy {

namespace {

constexpr std::size_t kPiece = 64 * 1024;  // between two looks at whether a client takes it
// Readers that lag by this are waited for, when all do.
constexpr std::uint64_t kAhead = 64 * 1024;

// What hits the first one alone: its own time. The others may fare better.
bool is_its_own(Failure failure) {
    return failure == Failure::kRouteTimeout;
}

}  // namespace

// One sink's way through the response.
class SharedLayer::Reader final : public RefCounted, public ResponseSource {
  public:
    Reader(SharedLayer& layer, const Ref<Request>& request, ResponseSink& sink)
        : layer_(&layer), request_(request), sink_(&sink), held_by_sink_(this) {}

    ~Reader() override;

    void start() override;
    void pause() override;
    void resume() override;
    void expire() override;

    // What becomes of it at the turn's end.
    enum class Fate : std::uint8_t { kOwnWay, kAgain, kFails, kBehind };
    void later(Fate fate, const Failed& failed = {});
    void meet_fate();
    void begin(const Group& group, bool first);
    void read();
    void end(std::span<const http::Field> trailers);
    void fail(const Failed& failed);
    bool wants() const { return sink_ != nullptr; }
    ResponseSink& sink() { return *sink_; }
    const Ref<Request>& request() const { return request_; }
    std::uint64_t position() const { return position_; }

  private:
    void leave() override;
    void leave_group();
    void go_alone();

    const Ref<SharedLayer> layer_;
    const Ref<Request> request_;
    ResponseSink* sink_;  // null: it has left, or has heard the end
    Ref<Reader> held_by_sink_;
    Ref<Group> group_;
    Pending own_;  // a call of its own
    std::uint64_t position_ = 0;
    Fate fate_{};
    Failed failed_;
};

// The call, and what came of its response.
class SharedLayer::Group final : public RefCounted, private ResponseSink, private Timer {
  public:
    Group(const Ref<SharedLayer>& layer, std::string key) : layer_(layer), key_(std::move(key)) {}
    ~Group() override { layer_->worker_.release_bytes(held_); }

    // The first reader's request is the call's.
    void ask(const Ref<Reader>& first);
    void join(const Ref<Reader>& reader) {
        readers_.push_back(reader);
        reader->sink().on_progress(progress_);
    }
    void leave(Reader& reader);
    bool full() const { return readers_.size() >= kReadersMax; }
    // Goes on or pauses, as the readers are.
    void pace();
    void trim();

    // The call runs, and was made for this reader's request.
    bool asks_for(const Reader& reader) const { return call_ && first_ == &reader; }
    // The response is this reader's alone, and goes on to it as it comes.
    bool passes_on_to(const Reader& reader) const { return alone_ && asks_for(reader); }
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
            if (reader->wants()) reader->sink().on_progress(progress);
    }
    void on_informational(http::ResponseHead& head) override;
    void on_head(http::ResponseHead& head) override;
    void on_body(std::span<const std::string_view> slices, Until valid) override;
    void on_end(std::span<const http::Field> trailers) override;
    void on_failed(const Failed& failed) override;
    bool blocked() const override { return alone_ && first_->sink().blocked(); }
    std::size_t response_limit() const override {
        return alone_ ? first_->sink().response_limit() : uv::TcpStream::kRead;
    }
    void on_timeout(Instant now) override;  // the first reader's time is over, and it has left
    void close();
    void hold();
    bool may_share(http::ResponseHead& head) const;

    const Ref<SharedLayer> layer_;
    const std::string key_;
    Pending call_;
    Reader* first_ = nullptr;  // null: it has left
    std::vector<Ref<Reader>> readers_;
    Progress progress_ = Progress::kSending;
    bool open_ = true;     // it takes readers
    bool alone_ = false;   // the response is the first reader's
    bool shared_ = false;  // it is kept for several
    int status_ = 0;
    std::string head_;  // http::kept_head()
    http::Framing framing_{};
    std::uint64_t length_ = 0;
    SharedBody body_;
    std::size_t held_ = 0;  // of it, as the worker counts
    std::vector<http::Field> trailers_;
    std::string trailer_text_;
    bool ended_ = false;
    bool paused_ = false;  // every reader is behind
};

SharedLayer::SharedLayer(Worker& worker, std::vector<std::string> vary, Counter& collapsed, Ref<Layer> next)
    : worker_(worker), vary_(std::move(vary)), collapsed_(collapsed), next_(std::move(next)) {}

SharedLayer::~SharedLayer() = default;

Pending SharedLayer::ask(const Ref<Request>& request, ResponseSink& sink) {
    if (request->context.collapse_key.empty()) return next_->ask(request, sink);
    return Pending(new Reader(*this, request, sink));
}

void SharedLayer::later(const Ref<Reader>& reader) {
    later_.push_back(reader);
    worker_.loop().add_turn_end(*this);
}

void SharedLayer::on_turn_end() {
    for (const Ref<Reader>& reader : std::exchange(later_, {}))  // they keep the layer
        if (reader->wants()) reader->meet_fate();
}

// ---- a reader ---------------------------------------------------------------------------------------------------------

SharedLayer::Reader::~Reader() = default;

void SharedLayer::Reader::start() {
    const std::string key(request_->context.collapse_key);
    const auto found = layer_->open_.find(key);
    if (found == layer_->open_.end() ? layer_->open_.size() >= kGroupsMax : found->second->full()) {
        go_alone();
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
    group->ask(self);
}

void SharedLayer::Reader::go_alone() {
    own_ = layer_->next_->ask(request_, *sink_);
    own_->start();
}

void SharedLayer::Reader::pause() {
    if (own_) {
        own_->pause();
    } else if (group_ && group_->passes_on_to(*this)) {
        group_->call().pause();
    }
}

void SharedLayer::Reader::resume() {
    if (own_) {
        own_->resume();
    } else if (group_ && group_->passes_on_to(*this)) {
        group_->call().resume();
    } else if (group_) {
        const Ref<Reader> self(this);
        const Ref<Group> group = group_;
        read();
        group->trim();
        group->pace();
    }
}

void SharedLayer::Reader::expire() {
    if (own_) {
        own_->expire();
    } else if (group_ && group_->asks_for(*this)) {
        group_->call().expire();
    } else if (sink_ != nullptr) {
        fail({Failure::kRouteTimeout, {}, {}, false});
    }
}

void SharedLayer::Reader::end(std::span<const http::Field> trailers) {
    std::exchange(sink_, nullptr)->on_end(trailers);
}

void SharedLayer::Reader::fail(const Failed& failed) {
    const Ref<Reader> self(this);
    ResponseSink* const sink = std::exchange(sink_, nullptr);
    leave_group();
    sink->on_failed(failed);
}

void SharedLayer::Reader::leave() {
    const Ref<Reader> self = std::move(held_by_sink_);
    sink_ = nullptr;
    own_.reset();
    leave_group();
}

void SharedLayer::Reader::leave_group() {
    if (const Ref<Group> group = std::move(group_)) group->leave(*this);
}

void SharedLayer::Reader::later(Fate fate, const Failed& failed) {
    fate_ = fate;
    failed_ = failed;
    layer_->later(Ref<Reader>(this));
}

void SharedLayer::Reader::meet_fate() {
    const auto count = [this] {
        request_->context.flags.set(filters::Flag::kCL);
        layer_->collapsed_.add();
    };
    switch (fate_) {
        case Fate::kOwnWay:
            leave_group();
            go_alone();
            break;
        case Fate::kAgain:
            leave_group();
            start();
            break;
        case Fate::kFails:
            if (!request_->context.flags.has(filters::Flag::kCL)) count();
            fail(failed_);
            break;
        case Fate::kBehind:  // it reads so slowly that what it needs is not kept any more
            fail({Failure::kReaderBehind, {}, {}, false});
            break;
    }
}

void SharedLayer::Reader::begin(const Group& group, bool first) {
    if (!first) {
        request_->context.flags.set(filters::Flag::kCL);
        layer_->collapsed_.add();
    }
    http::KeptHead kept;
    require(kept.parse(group.head(), group.status()), "a head that was just kept can be read");
    kept.head().framing = group.framing();
    kept.head().content_length = group.length();
    sink_->on_head(kept.head());
}

// As much as the client takes. Last, when the response has ended: the sink may let go.
void SharedLayer::Reader::read() {
    const Ref<Group> group = group_;
    if (!group || sink_ == nullptr) return;
    const SharedBody& body = group->body();
    if (position_ < body.begin()) return;  // to be cut
    while (sink_ != nullptr && position_ < body.end() && !sink_->blocked()) {
        const std::string_view piece = body.from(position_, kPiece);
        position_ += piece.size();
        sink_->on_body({&piece, 1}, Until::kReturn);
        if (position_ < body.end()) layer_->worker_.loop().flush();  // to learn whether it is taken
    }
    if (sink_ != nullptr && group->ended() && position_ == body.end()) end(group->trailers());
}

// ---- the group --------------------------------------------------------------------------------------------------------

void SharedLayer::Group::ask(const Ref<Reader>& first) {
    first_ = first.get();
    readers_.push_back(first);
    call_ = layer_->next_->ask(first->request(), *this);
    call_->start();
}

void SharedLayer::Group::close() {
    if (std::exchange(open_, false)) layer_->open_.erase(key_);
}

void SharedLayer::Group::leave(Reader& reader) {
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

void SharedLayer::Group::on_timeout(Instant) {
    const Ref<Group> self(this);
    const uv::Loop::Event event(layer_->worker_.loop());
    if (call_) call_->expire();
}

void SharedLayer::Group::on_informational(http::ResponseHead& head) {
    if (first_ != nullptr) first_->sink().on_informational(head);
}

bool SharedLayer::Group::may_share(http::ResponseHead& head) const {
    if (head.framing == http::Framing::kLength && head.content_length > kKeptMax) return false;
    std::vector<policy::FieldView> fields;
    fields.reserve(head.all().size());
    for (const http::FieldRef& f : head.all())
        fields.push_back({head.name(f), head.value(f)});
    return policy::why_not_shared({head.status, fields}, layer_->vary_) == policy::NotShared::kNone;
}

void SharedLayer::Group::on_head(http::ResponseHead& head) {
    const Ref<Group> self(this);
    close();
    if (!may_share(head) || (readers_.size() == 1 && first_ != nullptr)) {
        for (const Ref<Reader>& reader : readers_) {
            if (reader.get() != first_) reader->later(Reader::Fate::kOwnWay);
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
    // The field only announces trailers, and a kept head has none that says how a message is framed.
    for (http::FieldRef& f : head.all())
        f.dropped |= f.id == http::FieldId::kTrailer;
    head_ = http::kept_head(head);
    status_ = head.status;
    framing_ = head.framing;
    length_ = head.content_length;
    const std::vector<Ref<Reader>> readers = readers_;
    for (const Ref<Reader>& reader : readers)
        if (reader->wants()) reader->begin(*this, reader.get() == first_);
}

void SharedLayer::Group::on_body(std::span<const std::string_view> slices, Until valid) {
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

void SharedLayer::Group::on_end(std::span<const http::Field> trailers) {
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

void SharedLayer::Group::on_failed(const Failed& failed) {
    const Ref<Group> self(this);
    close();
    call_.reset();
    Reader* const first = first_;
    for (const Ref<Reader>& reader : readers_) {
        if (reader.get() != first)
            reader->later(
                !shared_ && is_its_own(failed.failure) ? Reader::Fate::kAgain : Reader::Fate::kFails, failed);
    }
    if (first != nullptr) first->fail(failed);
}

void SharedLayer::Group::hold() {
    const std::size_t size = body_.size();
    if (size <= held_) {
        layer_->worker_.release_bytes(held_ - size);
        held_ = size;
    } else if (layer_->worker_.reserve_bytes(size - held_)) {
        held_ = size;
    }
}

// Forgets what everybody has taken, and cuts who is too far behind.
void SharedLayer::Group::trim() {
    std::uint64_t taken = body_.end();
    for (const Ref<Reader>& reader : readers_)
        taken = std::min(taken, reader->position());
    body_.drop_before(taken);
    hold();
    const bool no_room = body_.size() > held_;
    if (body_.size() <= kKeptMax && !no_room) return;
    body_.drop_before(no_room ? body_.end() : body_.end() - kKeptMax);
    hold();
    for (const Ref<Reader>& reader : readers_) {
        if (reader->position() < body_.begin()) reader->later(Reader::Fate::kBehind);
    }
}

void SharedLayer::Group::pace() {
    if (!call_) return;
    const bool behind =
        !readers_.empty() && std::all_of(readers_.begin(), readers_.end(), [&](const Ref<Reader>& reader) {
            return body_.end() - reader->position() >= kAhead;
        });
    if (behind == paused_) return;
    paused_ = behind;
    behind ? call_->pause() : call_->resume();
}

}  // namespace outrider::proxy
