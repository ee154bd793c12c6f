// Keeps the Prometheus metrics, which workers update on the request path without locks.
//
// Terms:
//   * a family is a metric's name with its label names
//   * a child is one combination of label values in a family
//   * a cell is one thread's part of a child, such as a Counter
//   * a shard is all cells of one thread
//
// The main thread sums the shards for /metrics. A cell has one writer, so an increment needs no locked
// instruction, and writes no shared cache line.
//
// Invariants:
//   * a cell is written by the thread that owns its shard, and read by any
//   * only the main thread touches families and children, or renders. Look cells up while building a
//     configuration, and pass the references to the worker in its snapshot
//   * a reference to a cell is valid as long as the registry. Children are never removed, so a counter never
//     falls when a route is removed and added again
//   * a family holds at most kChildrenMax children. Further label values are counted in one child whose label
//     values are all "other"
#pragma once

#include <array>
#include <atomic>
#include <bit>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <initializer_list>
#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/metrics/exposition.h"
#include "base/time.h"

namespace outrider {

// A counter only grows. Only one thread may call add(): concurrent calls would lose counts.
class Counter {
  public:
    void add(std::uint64_t n = 1) {
        value_.store(value_.load(std::memory_order_relaxed) + n, std::memory_order_relaxed);
    }
    std::uint64_t value() const { return value_.load(std::memory_order_relaxed); }

  private:
    std::atomic<std::uint64_t> value_{0};
};

// A gauge can rise and fall. Only one thread may change it. A scrape shows the sum over all shards.
class Gauge {
  public:
    void add(std::int64_t n) { set(value() + n); }
    void set(std::int64_t n) { value_.store(n, std::memory_order_relaxed); }
    std::int64_t value() const { return value_.load(std::memory_order_relaxed); }

  private:
    std::atomic<std::int64_t> value_{0};
};

// Holds a bucket's upper bound and the text of its `le` label. Larger values count only in +Inf. Each bound
// is at least twice the previous one (BasicHistogram::bucket_of relies on that).
struct HistogramBound {
    std::uint64_t limit;
    std::string_view le;
};

// These buckets cover 50 us to 60 s. The limits are in nanoseconds, and the labels in seconds.
struct DurationScale {
    static constexpr std::array<HistogramBound, 19> kBounds{{{50'000, "5e-05"},
                                                             {100'000, "0.0001"},
                                                             {250'000, "0.00025"},
                                                             {500'000, "0.0005"},
                                                             {1'000'000, "0.001"},
                                                             {2'500'000, "0.0025"},
                                                             {5'000'000, "0.005"},
                                                             {10'000'000, "0.01"},
                                                             {25'000'000, "0.025"},
                                                             {50'000'000, "0.05"},
                                                             {100'000'000, "0.1"},
                                                             {250'000'000, "0.25"},
                                                             {500'000'000, "0.5"},
                                                             {1'000'000'000, "1.0"},
                                                             {2'500'000'000, "2.5"},
                                                             {5'000'000'000, "5.0"},
                                                             {10'000'000'000, "10.0"},
                                                             {30'000'000'000, "30.0"},
                                                             {60'000'000'000, "60.0"}}};
};

// These buckets cover counts from 1 to 1,000.
struct SizeScale {
    static constexpr std::array<HistogramBound, 10> kBounds{{{1, "1.0"},
                                                             {2, "2.0"},
                                                             {5, "5.0"},
                                                             {10, "10.0"},
                                                             {20, "20.0"},
                                                             {50, "50.0"},
                                                             {100, "100.0"},
                                                             {200, "200.0"},
                                                             {500, "500.0"},
                                                             {1000, "1000.0"}}};
};

// Counts values in the fixed buckets of `Scale`, and in a last bucket for +Inf.
template <typename Scale>
class BasicHistogram {
  public:
    static constexpr const auto& kBounds = Scale::kBounds;

    // Returns the index of the first bound that is at least `value`, or kBounds.size() for +Inf.
    //
    // Each bound is at least twice the previous one, so no two bounds have the same bit width. A lookup by
    // width and one comparison therefore replace a search.
    static constexpr std::size_t bucket_of(std::uint64_t value) {
        const std::size_t first = kFirstOfWidth[static_cast<std::size_t>(std::bit_width(value))];
        return first + static_cast<std::size_t>(value > kLimits[first]);
    }

    // Returns the count of this bucket alone, without the buckets below.
    std::uint64_t bucket(std::size_t i) const { return buckets_[i].value(); }

    std::uint64_t sum() const { return sum_.value(); }
    std::uint64_t count() const {
        std::uint64_t count = 0;
        for (const Counter& bucket : buckets_)
            count += bucket.value();
        return count;
    }

  protected:
    void add(std::uint64_t value) {
        buckets_[bucket_of(value)].add();
        sum_.add(value);
    }

  private:
    // Holds the limits of kBounds, followed by a limit for +Inf.
    static constexpr auto kLimits = [] {
        std::array<std::uint64_t, Scale::kBounds.size() + 1> limits{};
        for (std::size_t i = 0; i < Scale::kBounds.size(); ++i)
            limits[i] = Scale::kBounds[i].limit;
        limits.back() = ~std::uint64_t{0};
        return limits;
    }();

    // Maps a bit width to the bucket of the smallest value with that width.
    static constexpr auto kFirstOfWidth = [] {
        std::array<std::uint8_t, 65> first{};
        for (std::size_t width = 1; width <= 64; ++width) {
            std::uint8_t i = 0;
            while (kLimits[i] < (std::uint64_t{1} << (width - 1)))
                ++i;
            first[width] = i;
        }
        return first;
    }();

    std::array<Counter, Scale::kBounds.size() + 1> buckets_;
    Counter sum_;
};

class Histogram : public BasicHistogram<DurationScale> {
  public:
    // A negative duration counts as zero.
    void observe(Duration d) { add(d.count() > 0 ? static_cast<std::uint64_t>(d.count()) : 0); }
};

class SizeHistogram : public BasicHistogram<SizeScale> {
  public:
    void observe(std::uint64_t size) { add(size); }
};

// Holds one counter for each HTTP status, rendered with the label `code`. A status that never occurred is
// omitted. The counters are allocated on first use, in pages of 16.
class StatusCounters {
  public:
    StatusCounters() = default;
    ~StatusCounters();
    StatusCounters(const StatusCounters&) = delete;
    StatusCounters& operator=(const StatusCounters&) = delete;

    static constexpr int kStatusMin = 100;
    static constexpr int kStatusMax = 999;

    // Pass 0 if no response was sent. Every status outside 100 to 999 counts as code "0".
    void add(int status) {
        const std::size_t i = index_of(status);
        if (i >= kCodes) [[unlikely]] {
            no_status_.add();
            return;
        }
        Page* page = pages_[i / kPageCodes].load(std::memory_order_relaxed);
        if (page == nullptr) [[unlikely]]
            page = new_page(i / kPageCodes);
        (*page)[i % kPageCodes].add();
    }
    std::uint64_t value(int status) const;

  private:
    static constexpr std::size_t kCodes = kStatusMax - kStatusMin + 1;
    static constexpr std::size_t kPageCodes = 16;
    using Page = std::array<Counter, kPageCodes>;

    // A status below kStatusMin wraps around, so each invalid status gives kCodes or more.
    static std::size_t index_of(int status) { return static_cast<unsigned>(status) - unsigned{kStatusMin}; }
    Page* new_page(std::size_t index);

    std::array<std::atomic<Page*>, (kCodes + kPageCodes - 1) / kPageCodes> pages_{};
    Counter no_status_;
};

// Holds one counter per gRPC status code (17), rendered as the label `grpc_code`. Unseen codes are omitted.
struct GrpcCounters {
    std::array<Counter, 17> by_code;
};

// Receives the values that collectors (Registry::collect()) compute during a scrape, such as the process's
// memory. Names follow the rules of Registry. Samples with the same name form one family, which has the help
// text and the kind of its first sample.
class Samples {
  public:
    using Labels = std::vector<std::pair<std::string, std::string>>;
    void gauge(std::string_view name, std::string_view help, double value, Labels labels = {});
    void counter(std::string_view name, std::string_view help, double value, Labels labels = {});

  private:
    friend class Registry;
    struct Sample {
        Labels labels;
        double value;
    };
    struct Family {
        std::string help;
        MetricKind kind;
        std::vector<Sample> samples;
    };
    void add(std::string_view name, std::string_view help, MetricKind kind, Sample sample);
    static void render(const std::string& name, const Family& family, ExpositionWriter& out);
    std::map<std::string, Family> families_;
};

namespace metrics_detail {

// Allocates the cells of one shard, so that cells of different threads never share a cache line.
class CellArena {
  public:
    // Returns memory that is aligned to 8 bytes, and lives as long as the arena. `bytes` is
    // at most kBlockBytes.
    void* take(std::size_t bytes);

  private:
    static constexpr std::size_t kBlockBytes = 4096;
    struct Free {
        void operator()(std::byte* block) const;
    };
    std::vector<std::unique_ptr<std::byte, Free>> blocks_;
    std::size_t left_ = 0;
};

struct FamilyInfo {
    std::string name;  // with its prefix
    std::string help;
    MetricKind kind;
    LabelNames labels;
};

class FamilyBase {
  public:
    explicit FamilyBase(FamilyInfo info) : info_(std::move(info)) {}
    virtual ~FamilyBase() = default;
    FamilyBase(const FamilyBase&) = delete;
    FamilyBase& operator=(const FamilyBase&) = delete;
    virtual void render(ExpositionWriter& out) const = 0;
    const FamilyInfo& info() const { return info_; }

  protected:
    // Returns true if one more child would exceed the bound, and logs a warning the first time.
    bool is_full(std::size_t children);

  private:
    FamilyInfo info_;
    bool warned_ = false;
};

}  // namespace metrics_detail

// Cell is Counter, Gauge, Histogram, SizeHistogram, StatusCounters or GrpcCounters.
template <typename Cell>
class Family : public metrics_detail::FamilyBase {
  public:
    Family(metrics_detail::FamilyInfo info, std::vector<metrics_detail::CellArena>& shards)
        : FamilyBase(std::move(info)), shards_(shards) {}
    ~Family() override;

    // Returns the cell that `shard` writes for these label values, and creates the child on first use.
    // `values` has one value for each label name, in the same order.
    Cell& at(std::initializer_list<std::string_view> values, unsigned shard);

    std::size_t children() const { return children_.size(); }
    void render(ExpositionWriter& out) const override;

  private:
    using PerShard = std::vector<Cell*>;  // one for each shard
    PerShard& child(LabelValues values);
    std::vector<metrics_detail::CellArena>& shards_;
    std::map<LabelValues, PerShard> children_;
};

// Owns all families and their cells.
class Registry {
  public:
    static constexpr std::size_t kChildrenMax = 10'000;

    // `shards` is the number of threads that update metrics, and must be at least 1.
    explicit Registry(unsigned shards);

    // These functions return the family `name`, and create it on first use. Pass the name without its prefix
    // (see full_name()). A counter's name must end in "_total". Asking for an existing name with another kind
    // or other labels aborts the process.
    Family<Counter>& counter(std::string_view name, std::string_view help, LabelNames labels = {});
    Family<Gauge>& gauge(std::string_view name, std::string_view help, LabelNames labels = {});
    Family<Histogram>& histogram(std::string_view name, std::string_view help, LabelNames labels = {});
    Family<SizeHistogram>& size_histogram(std::string_view name, std::string_view help,
                                          LabelNames labels = {});

    // These two add the label `code` or `grpc_code` after `labels`.
    Family<StatusCounters>& status_counters(std::string_view name, std::string_view help,
                                            LabelNames labels = {});
    Family<GrpcCounters>& grpc_counters(std::string_view name, std::string_view help, LabelNames labels);

    // Adds a collector, which each render() calls in the order of registration. A collector cannot be
    // removed, and must not use the name of one of the registry's families.
    void collect(std::function<void(Samples&)> collector);

    // Returns the body of GET /metrics, with the families sorted by name.
    std::string render(ExpositionFormat format) const;

    unsigned shards() const { return static_cast<unsigned>(shards_.size()); }

    // Adds the prefix "outrider_", unless `name` begins with "process_".
    static std::string full_name(std::string_view name);

  private:
    template <typename Cell>
    Family<Cell>& family(std::string_view name, std::string_view help, MetricKind kind, LabelNames labels);

    std::vector<metrics_detail::CellArena> shards_;
    std::map<std::string, std::unique_ptr<metrics_detail::FamilyBase>> families_;
    std::vector<std::function<void(Samples&)>> collectors_;
};

}  // namespace outrider
