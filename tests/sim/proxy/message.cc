#include "tests/sim/proxy/message.h"

#include <cstdlib>

#include <fmt/format.h>

#include "base/random.h"

namespace outrider::sim_proxy {

bool MessageReader::read_head() {
    if (!head_.empty()) return true;
    const std::size_t end = input_.find("\r\n\r\n");
    if (end == std::string::npos) return false;
    head_.assign(input_, 0, end + 4);
    input_.erase(0, end + 4);
    for (char& c : head_)
        c = c >= 'A' && c <= 'Z' ? static_cast<char>(c - 'A' + 'a') : c;
    return true;
}

bool MessageReader::read_body() {
    if (!has("\ntransfer-encoding: chunked")) {
        const std::size_t size = number_after("\ncontent-length: ").value_or(0);
        if (input_.size() < size) return false;
        body_.assign(input_, 0, size);
        input_.erase(0, size);
        return true;
    }
    for (;;) {
        const std::size_t line = input_.find("\r\n");
        if (line == std::string::npos) return false;
        const std::size_t size = std::strtoul(input_.c_str(), nullptr, 16);
        if (input_.size() < line + size + 4) return false;
        body_.append(input_, line + 2, size);
        input_.erase(0, line + size + 4);
        if (size == 0) return true;
    }
}

void MessageReader::next() {
    head_.clear();
    body_.clear();
}

std::optional<std::size_t> MessageReader::number_after(std::string_view prefix) const {
    const std::size_t at = head_.find(prefix);
    if (at == std::string::npos) return std::nullopt;
    return std::strtoul(head_.c_str() + at + prefix.size(), nullptr, 10);
}

std::string make_body(std::size_t tag, std::size_t size) {
    // A long body repeats a block whose length does not divide any buffer size.
    constexpr std::size_t kBlock = 61;
    Random random(tag);
    std::string body;
    body.reserve(size);
    while (body.size() < size && body.size() < kBlock)
        body += static_cast<char>('a' + random.below(26));
    while (body.size() < size)
        body.append(body, 0, size - body.size());
    return body;
}

std::string chunked(std::string_view body) {
    std::string out;
    for (const std::string_view chunk : {body.substr(0, body.size() / 2), body.substr(body.size() / 2)}) {
        if (!chunk.empty()) out += fmt::format("{:x}\r\n{}\r\n", chunk.size(), chunk);
    }
    return out + "0\r\n\r\n";
}

}  // namespace outrider::sim_proxy
