// Makes sure that an endpoint's address still belongs to its service, before a new plain-text connection
// carries a request. Another container or pod may have got the address since it was discovered.
//
//   * A private address from DNS must be in a recent answer (proxy/discovery/name_answers.h). If DNS is slow
//   or
//     down, the last answer counts.
//   * A sidecar from the registry or gossip must confirm a probe (base/http/service_field.h). The probe has
//   its
//     own connection, so it serves HTTP/2 too, and a draining sidecar may close it.
//
// A check covers the connections that were opened before it began, so a burst of them needs only two checks.
// Each worker has one object per endpoint.
#pragma once

#include <cstdint>
#include <optional>
#include <string_view>

#include "base/callback_scope.h"
#include "base/http2/fetch.h"
#include "base/list.h"
#include "base/member_timer.h"
#include "base/ref.h"
#include "proxy/health/endpoint_address.h"

namespace outrider::proxy {

class AddressCheck {
  public:
    // At most one member is set, and none if the address has passed.
    struct Verdict {
        bool unlisted = false;            // by DNS
        std::string_view other_server{};  // a static reason
        std::optional<http::ClientError> unreachable{};

        bool passed() const { return !unlisted && other_server.empty() && !unreachable; }
    };

    class Waiter : public Linked {
      public:
        virtual void on_address_checked(const Verdict& verdict) = 0;
        std::uint64_t connection = 0;  // set by wait()

      protected:
        ~Waiter() = default;
    };

    // `endpoint` owns this object and `address`.
    AddressCheck(RefCounted& endpoint, const EndpointAddress& address)
        : endpoint_(endpoint), address_(address) {}

    // Records a new connection, and returns its number.
    std::uint64_t add_connection() { return ++opened_; }

    // These say whether that connection may carry requests, and whether all may.
    bool covers(std::uint64_t connection) const { return connection <= passed_ || !applies(); }
    bool covers_all() const { return covers(opened_); }

    // Checks the connections so far. `waiter` gets the verdict, perhaps during this call, unless it leaves
    // first.
    void wait(uv::Loop& loop, Duration connect_timeout, Waiter& waiter);
    void leave(Waiter& waiter);

    // A pipelined request cannot wait. So its pool sets this flag, and lets the request use a pooled
    // connection, which starts the check of a new pipeline.
    bool wanted = false;

  private:
    bool applies() const {
        return address_.tls.mode == tls::Mode::kOff && (address_.name || !address_.service.empty());
    }
    void begin();
    void on_name_answered();
    void finish(const Verdict& verdict);
    void stop();

    RefCounted& endpoint_;
    const EndpointAddress& address_;
    uv::Loop* loop_ = nullptr;
    Duration connect_timeout_{};

    // These number the latest connection, and the latest ones that the running and a successful check cover.
    std::uint64_t opened_ = 0;
    std::uint64_t checking_ = 0;  // 0: none is running
    std::uint64_t passed_ = 0;

    List<Waiter> waiters_;
    http::Fetch probe_;
    std::shared_ptr<NameAnswers> asked_;
    std::optional<CallbackScope> answer_;
    MemberTimer<&AddressCheck::on_name_answered> name_timer_{*this};
};

}  // namespace outrider::proxy
