// Produces the response to a range in bounded steps, so that its size costs neither memory nor a long pause.
// Pure. Kubernetes reads all objects of a kind with one range, which may be most of the store.
//
// The pieces add up to one RangeResponse: a JSON object, or a gRPC message with its prefix.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>
#include <utility>

#include "control/api/responses.h"
#include "control/store/range_read.h"

namespace outrider::api {

class RangeReply {
  public:
    // The default steps take about a millisecond with gRPC, and several with JSON.
    struct Limits {
        std::size_t step_keys = 10'000;
        std::size_t piece_bytes = std::size_t{512} << 10;  // one key may exceed it
        // Protobuf's parsers refuse a larger message.
        std::uint64_t grpc_bytes_max = INT32_MAX - 1024;
    };

    RangeReply(store::RangeRequest request, Encoding encoding)
        : RangeReply(std::move(request), encoding, Limits()) {}
    RangeReply(store::RangeRequest request, Encoding encoding, Limits limits)
        : read_(std::move(request)), encoding_(encoding), limits_(limits) {}

    // Does one step of finding and measuring the keys. Returns true once status() is known.
    bool prepare(const store::Store& store);
    store::Status status() const;

    // Returns the next piece. status() must be kOk, and done() false.
    std::string next(const Identity& identity);
    bool done() const { return begun_ && read_.records().empty(); }

    // Returns an upper bound of the memory that only this reply keeps in use.
    std::uint64_t memory_bytes(const store::Store& store) const;

  private:
    std::string opening(const Identity& identity) const;
    std::string closing() const;

    store::RangeRead read_;
    const Encoding encoding_;
    const Limits limits_;
    bool prepared_ = false;
    std::size_t measured_ = 0;        // records
    std::uint64_t unsent_bytes_ = 0;  // of measured records, as protobuf
    std::uint64_t held_bytes_ = 0;    // their size in the store
    bool begun_ = false;
};

}  // namespace outrider::api
