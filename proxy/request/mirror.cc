#include "proxy/request/mirror.h"

namespace outrider::proxy {

void Mirrors::give_up_all() {
    while (Mirror* const first = all_.front())
        first->drop();
}

void Mirrors::add(Mirror& mirror) {
    all_.push_back(mirror);
    ++count_;
}

Mirror::Mirror(Mirrors& mirrors, const Ref<WorkerCluster>& cluster, const Ref<Endpoint>& endpoint,
               const Options& options)
    : mirrors_(mirrors), cluster_(cluster), endpoint_(endpoint), options_(options) {
    mirrors.add(*this);
}

Mirror::~Mirror() {
    mirrors_.on_deleted();
}

Mirror* Mirror::start(Mirrors& mirrors, const Ref<WorkerCluster>& cluster, std::uint64_t hash,
                      const http::RequestHead& head, const Options& options) {
    Ref<Endpoint> endpoint;
    if (mirrors.full() || cluster->admit(hash, nullptr, options.stream.protocol, options.stream.client,
                                         endpoint) != Admission::kYes) {  // no copy waits
        cluster->cells().canceled->add();
        options.lost->add();
        return nullptr;
    }
    auto* mirror = new Mirror(mirrors, cluster, endpoint, options);
    mirror->upstream_ = &cluster->begin(endpoint, *mirror, head, options.stream);
    cluster->loop().schedule(*mirror, options.time);
    return mirror;
}

void Mirror::body(std::span<const std::string_view> slices) {
    if (upstream_ == nullptr) return;
    if (upstream_->queued() > options_.max_lag.value) {
        lose();
    } else {
        upstream_->write_body(slices, false);
    }
}

void Mirror::finish() {
    owned_ = false;
    upstream_ == nullptr ? delete this : upstream_->finish({});
}

void Mirror::drop() {
    owned_ = false;
    if (upstream_ != nullptr) {
        give_up();
    }
    delete this;
}

void Mirror::lose() {
    options_.lost->add();
    give_up();
}

void Mirror::give_up() {
    upstream_->abandon();
    upstream_ = nullptr;
    cluster_->cells().canceled->add();
    cluster_->end(*endpoint_, Duration(-1), Instant(), false);
}

// A shadow that never ends its answer would hold a connection, and in the end all of them.
void Mirror::on_timeout(Instant) {
    if (upstream_ == nullptr) return;
    const uv::Loop::Event event(cluster_->loop());
    lose();
    if (!owned_) delete this;
}

void Mirror::over() {
    upstream_ = nullptr;
    if (!owned_) delete this;
}

void Mirror::on_response_end(std::span<const http::Field>) {
    cluster_->cells().success->add();
    cluster_->end(*endpoint_, Duration(-1), Instant(), false);
    over();
}

void Mirror::on_failed(const http::ClientFailure&) {
    cluster_->cells().reset->add();
    options_.lost->add();
    cluster_->end(*endpoint_, Duration(-1), Instant(), true);
    over();
}

}  // namespace outrider::proxy
