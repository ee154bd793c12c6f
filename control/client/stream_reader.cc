#include "control/client/stream_reader.h"

#include <algorithm>

namespace outrider::client {

void StreamReader::add(std::string_view bytes) {
    if (too_long_) return;
    pending_.erase(0, consumed_);
    scanned_ -= std::min(scanned_, consumed_);
    consumed_ = 0;
    pending_.append(bytes);
}

Result<std::optional<std::string_view>> StreamReader::next() {
    while (!too_long_) {
        const std::size_t end = pending_.find('\n', std::max(scanned_, consumed_));
        const std::size_t size = (end == std::string::npos ? pending_.size() : end) - consumed_;
        if (size > line_bytes_max_) break;
        if (end == std::string::npos) {
            scanned_ = pending_.size();
            return std::optional<std::string_view>();
        }

        std::string_view line(pending_.data() + consumed_, size);
        consumed_ = end + 1;
        if (!line.empty() && line.back() == '\r') line.remove_suffix(1);
        if (!line.empty()) return std::optional(line);
    }

    too_long_ = true;
    std::string().swap(pending_);
    consumed_ = 0;
    scanned_ = 0;
    return Error{"a message on the stream is longer than " + std::to_string(line_bytes_max_) + " bytes"};
}

}  // namespace outrider::client
