// Renders the body of GET /metrics once for all the scrapes that one poll of the loop has found.
//
// With many routes a rendering takes milliseconds, and anyone who can reach the status port may ask for it.
// Sharing the page loses no counts, because each of these clients was sending before the rendering began. A
// cache with a lifetime would miss requests that were answered before the scrape was sent.
#pragma once

#include <array>
#include <cstdint>
#include <string>
#include <string_view>

#include "base/metrics/metrics.h"
#include "base/uv/loop.h"

namespace outrider::http {

class MetricsPage final : private uv::TurnEnd {
  public:
    explicit MetricsPage(uv::Loop& loop) : loop_(loop) {}

    // Returns the page, which is valid until the current event ends. All calls must pass the same registry.
    std::string_view text(const Registry& metrics, ExpositionFormat format) {
        Page& page = pages_.at(static_cast<std::size_t>(format));
        if (page.text.empty() || page.poll_id != loop_.poll_id()) {
            page = {.text = metrics.render(format), .poll_id = loop_.poll_id()};
            loop_.add_turn_end(*this);
        }
        return page.text;
    }

  private:
    struct Page {
        std::string text;
        std::uint64_t poll_id = 0;
    };

    // A page can take megabytes, so it is not kept between scrapes.
    void on_turn_end() override {
        loop_.flush();  // writes may point into a page
        for (Page& page : pages_)
            std::string().swap(page.text);
    }

    uv::Loop& loop_;
    std::array<Page, 2> pages_;  // one for each format
};

}  // namespace outrider::http
