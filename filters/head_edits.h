// Records the changes made to a request on its way upstream: which received headers are dropped, and which
// headers are added.
//
// Invariant: the received request is never modified. A request can therefore restore an earlier copy of its
// edits, and then pass through the filters of another route (proxy/leader_routing/leader_layer.h).
#pragma once

#include <cstddef>
#include <span>
#include <string_view>
#include <vector>

#include "base/http/message.h"

namespace outrider::filters {

// Lists the headers to append after those of the received message.
class Additions {
  public:
    // Stores the two views without copying, so the strings must live until the headers are written.
    void add(std::string_view name, std::string_view value) {
        fields_.push_back({name, value});
        bytes_ += name.size() + value.size() + kLineOverhead;
    }

    // Removes all added headers of that name, in any letter case, so that a filter can override an earlier
    // one.
    void remove(std::string_view name);

    std::span<const http::Field> all() const { return fields_; }

    // Returns the size of the headers as HTTP/1.1 header lines.
    std::size_t bytes() const { return bytes_; }

    void clear() {
        fields_.clear();
        bytes_ = 0;
    }

  private:
    static constexpr std::size_t kLineOverhead = 4;  // ": " and CRLF

    std::vector<http::Field> fields_;
    std::size_t bytes_ = 0;
};

class HeadEdits {
  public:
    // Starts to edit `received`, whose bytes and headers must outlive the edits.
    void begin(const http::RequestHead& received) {
        head_ = received;
        received_ = received.all();
        fields_.assign(received.all().begin(), received.all().end());
    }

    // Returns the edited head, which shares the received bytes but has its own `dropped` flags. Call head()
    // again after assigning to this object, because the headers may have moved.
    http::RequestHead& head() {
        head_.fields = fields_.data();
        return head_;
    }

    // Returns the headers as they were received. Only the parser has dropped any of them.
    std::span<const http::FieldRef> received_fields() const { return received_; }

    Additions added;

  private:
    http::RequestHead head_;
    std::vector<http::FieldRef> fields_;
    std::span<const http::FieldRef> received_;
};

}  // namespace outrider::filters
