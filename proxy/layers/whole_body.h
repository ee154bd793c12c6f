// Buffers a request's body for a layer that needs the whole body before the request goes upstream. The bytes
// collect in RequestBody::text(), and a large body first waits for its turn in the BodyQueue.
#pragma once

#include <cstddef>

#include "proxy/request/request.h"
#include "proxy/request/response.h"

namespace outrider::proxy {

class WholeBody final : private RequestBody::Reader, private BodyQueue::Reader {
  public:
    // The owner gets one of these two calls, unless it calls stop() first. The call may come before start()
    // or collect() returns.
    class Owner {
      public:
        // Reports that RequestBody::text() holds the complete body.
        virtual void on_whole_body() = 0;

        // Reports that the body exceeds `max` if `too_large`, and otherwise that there was not enough memory
        // for it. The request keeps every byte that has arrived, so the owner may still send it.
        virtual void on_body_refused(bool too_large) = 0;

      protected:
        ~Owner() = default;
    };

    // Says what happens to a large body that does not fit into the memory budget now.
    enum class WhenFull : std::uint8_t { kWait, kRefuse };

    // `max` is the limit in bytes. `sink` gets 100 Continue if the client expects it, because no upstream
    // is involved yet.
    WholeBody(Owner& owner, const Ref<Request>& request, ResponseSink& sink, std::size_t max,
              WhenFull when_full)
        : BodyQueue::Reader(request->body_reservation),
          owner_(owner),
          request_(request),
          sink_(sink),
          max_(max),
          when_full_(when_full) {}

    // Begins to buffer. A body whose Content-Length exceeds `max` is refused at once, without a read.
    void start();

    // Begins to buffer, and refuses a large body only when more than `max` bytes have arrived.
    void collect();

    // Stops buffering without a callback. The owner must call this when it is cancelled. Further
    // calls do nothing.
    void stop();

  private:
    void on_request_body(std::span<const std::string_view> slices) override;
    void on_request_end() override;
    void on_reserved() override;
    void on_expired() override { refuse(/*too_large=*/false); }
    std::string_view multiplexing_peer() const override;

    // Returns false if the body must wait, or was refused.
    bool make_room();
    std::size_t expected_size() const;
    void read();
    void refuse(bool too_large);

    Owner& owner_;
    const Ref<Request> request_;
    ResponseSink& sink_;
    const std::size_t max_;
    const WhenFull when_full_;
    bool reading_ = false;
    bool owes_continue_ = false;
};

}  // namespace outrider::proxy
