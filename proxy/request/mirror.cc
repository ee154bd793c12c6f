#include "proxy/request/mirror.h"

#include "base/http/service_field.h"

namespace outrider::proxy {

void Mirrors::cancel_all() {
    while (Mirror* const first = all_.front())
        first->drop();
}

void Mirrors::cancel_to(const WorkerCluster& cluster) {
    for (auto next = all_.begin(); next != all_.end();) {
        Mirror& mirror = *next;
        ++next;
        if (&mirror.cluster() == &cluster) mirror.abandon();
    }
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
        cluster->metrics().canceled->add();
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
        cancel();
    }
    delete this;
}

void Mirror::lose() {
    options_.lost->add();
    cancel();
}

void Mirror::cancel() {
    upstream_->abandon();
    upstream_ = nullptr;
    cluster_->metrics().canceled->add();
    cluster_->end(*endpoint_, Duration(-1), Instant(), false);
}

// Without a timeout, a shadow that never ends its responses would eventually hold all connections.
void Mirror::on_timeout(Instant) {
    const uv::Loop::Event event(cluster_->loop());
    abandon();
}

void Mirror::abandon() {
    if (upstream_ == nullptr) return;
    lose();
    if (!owned_) delete this;
}

void Mirror::on_stream_closed() {
    upstream_ = nullptr;
    if (!owned_) delete this;
}

void Mirror::on_response_head(http::ResponseHead& head) {
    if (endpoint_->address.service.empty() || !http::is_service_refusal(head)) return;
    cluster_->record_misdirection(*endpoint_, http::service_refusal_reason(head));
    abandon();
}

void Mirror::on_response_end(std::span<const http::Field>) {
    cluster_->metrics().success->add();
    cluster_->end(*endpoint_, Duration(-1), Instant(), false);
    on_stream_closed();
}

void Mirror::on_failed(const http::ClientFailure& failure) {
    // A shadow that stops in order must lose its idle connections too.
    if (failure.error == http::ClientError::kConnectRefused)
        cluster_->record_refusal(*endpoint_, "connection refused", cluster_->loop().wall());
    cluster_->metrics().reset->add();
    options_.lost->add();
    cluster_->end(*endpoint_, Duration(-1), Instant(), true);
    on_stream_closed();
}

}  // namespace outrider::proxy
