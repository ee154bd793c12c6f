// Records how a request's head changes on its way upstream: which received fields are dropped, and which
// fields are added.
//
// Invariant: the received head never changes. So a copy of the edits is a branch: a request can return to
// that copy and pass other filters (proxy/layers/leader_layer.h).
#pragma once

#include <cstddef>
#include <span>
#include <string_view>
#include <vector>

#include "base/http/message.h"

namespace outrider::filters {

// Header fields to append after those of the message.
class Additions {
  public:
    void add(std::string_view name, std::string_view value) {
        fields_.push_back({name, value});
        bytes_ += name.size() + value.size() + 4;
    }
    // Removes an addition of that name (a later filter overrides an earlier one).
    void remove(std::string_view name);
    std::span<const http::Field> all() const { return fields_; }
    std::size_t bytes() const { return bytes_; }
    void clear() {
        fields_.clear();
        bytes_ = 0;
    }

  private:
    std::vector<http::Field> fields_;
    std::size_t bytes_ = 0;
};

class HeadEdits {
  public:
    // Starts to edit `received`, whose bytes and fields must outlive the edits.
    void begin(const http::RequestHead& received) {
        head_ = received;
        received_ = received.all();
        fields_.assign(received.all().begin(), received.all().end());
    }
    // Returns the edited head. It shares the received bytes, but its fields have their own `dropped` flags.
    // Call this again after an assignment, which may move the fields.
    http::RequestHead& head() {
        head_.fields = fields_.data();
        return head_;
    }
    // Returns the fields as they were received. Only the parser has dropped any of them.
    std::span<const http::FieldRef> received_fields() const { return received_; }

    Additions added;

  private:
    http::RequestHead head_;
    std::vector<http::FieldRef> fields_;
    std::span<const http::FieldRef> received_;
};

}  // namespace outrider::filters
