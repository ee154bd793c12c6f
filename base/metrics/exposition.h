// Formats the body of GET /metrics: Prometheus text 0.0.4 and OpenMetrics 1.0.0.
//
// Only this file knows how the formats differ. OpenMetrics names a counter's family without "_total", escapes
// quotes in HELP, and ends with "# EOF". Histogram bounds are written alike in both ("1.0"), so a change of
// format never starts new series.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

namespace outrider {

enum class ExpositionFormat : std::uint8_t { kText, kOpenMetrics };

struct Exposition {
    ExpositionFormat format = ExpositionFormat::kText;
    std::string_view content_type;  // static storage
};

// Chooses the format from the Accept header (RFC 9110 section 12.5.1). OpenMetrics must be named with version
// 1.0.0 or no version, and must not rank below text/plain. Everything else gets text.
Exposition negotiate(std::string_view accept);

enum class MetricKind : std::uint8_t { kCounter, kGauge, kHistogram };

using LabelNames = std::vector<std::string>;
using LabelValues = std::vector<std::string>;

// Builds one response body. For each metric family, call family() and then sample() for each series. Names
// get no prefix. In label values, each byte of invalid UTF-8 becomes U+FFFD.
class ExpositionWriter {
  public:
    explicit ExpositionWriter(ExpositionFormat format) : format_(format) {}

    // Begins a family with its HELP and TYPE lines. A counter's name must end in "_total".
    void family(std::string_view name, std::string_view help, MetricKind kind);

    // Writes one sample of the current family. `suffix`, such as "_bucket", follows the family's name.
    // `names` and `values` must have the same size. Unless `extra_name` is empty, it adds a last label,
    // such as "le".
    void sample(std::string_view suffix, const LabelNames& names, const LabelValues& values,
                std::string_view extra_name, std::string_view extra_value, std::string_view number);

    void sample(const LabelNames& names, const LabelValues& values, std::string_view number) {
        sample({}, names, values, {}, {}, number);
    }

    // Returns the whole body.
    std::string finish() &&;

  private:
    ExpositionFormat format_;
    std::string name_;
    std::string out_;
};

// Formats a sample's value. Whole numbers up to 2^53 have no exponent. Other values get the shortest text
// that parses back exactly, or "NaN", "+Inf" or "-Inf".
std::string number_text(double value);

// Formats nanoseconds as exact decimal seconds: 1500000 becomes "0.0015".
std::string seconds_text(std::uint64_t nanoseconds);

}  // namespace outrider
