#include "bench/programs/load_options.h"

#include <charconv>
#include <cstdio>
#include <cstdlib>
#include <fstream>
#include <iterator>
#include <string_view>

#include <getopt.h>

namespace outrider::bench {
namespace {

constexpr unsigned kDepthMax = 256;

constexpr const char* kUsage =
    R"(usage: outrider-bench-load --port PORT [options]

HTTP/1.1 load over persistent connections to 127.0.0.1, one thread. Prints one JSON object.

what to ask for
  --path PATH            default /0
  --slow-path PATH       every Nth request asks for this instead; its latency is reported separately
  --slow-every N
  --extra-fields N       N more headers of 33 bytes in each request
  --body BYTES           POST with a body of this size
  --body-file FILE       POST with this file's content, as JSON if the name ends in .json. With --key, the
                         key replaces 00000000-0000-4000-8000-000000000000 there, and no header is sent
  --chunked              ... sent as chunks of 16 KiB
  --numbers N            each ######## in the path is the request's number modulo N, as 8 hex digits
  --key unique|pool:N    an Idempotency-Key: a new one in each request, or N of them in turn (the same
                         N each time this program is started); stored responses count as "replayed"

how to load (one of)
  --seconds S            closed loop: each connection sends as soon as it has its response (default 2)
  --rate R               open loop for --seconds: R requests a second, whether or not responses come;
                         latency is also counted from the time each request should have left, so that a
                         stall counts against every request that it delays (no coordinated omission)
  --requests N           closed loop, ends after N responses
  --warmup S             seconds before the measured window (default 0.4; none with --requests)
  --connections N        default 1
  --depth N              requests outstanding on one connection, closed loop only (default 1)

connections to be held (prints READY and JSON, holds until standard input closes, prints JSON again)
  --idle                 each is used for one request and then kept
  --wait                 each has one request outstanding: give a path with a delay
  --drip                 each has sent only the first part of its request headers:
  --drip-bytes N         this many bytes of them (default 200)
  --drip-every MS        then one byte at this interval (default: none)

  --pids PID,PID         report the CPU time these processes used within the measured window
)";

[[noreturn]] void usage_error(const std::string& reason) {
    std::fprintf(stderr, "outrider-bench-load: %s (--help shows the options)\n", reason.c_str());
    std::exit(2);
}

template <typename Number>
void set(Number& target, std::string_view text) {
    const auto [end, error] = std::from_chars(text.data(), text.data() + text.size(), target);
    if (error != std::errc() || end != text.data() + text.size() || target < Number{}) {
        usage_error("not a number that fits here: " + std::string(text));
    }
}

void set(std::vector<pid_t>& pids, std::string_view text) {
    while (!text.empty()) {
        const std::size_t comma = text.find(',');
        set(pids.emplace_back(), text.substr(0, comma));
        if (comma == std::string_view::npos) break;
        text.remove_prefix(comma + 1);
    }
}

void set_keys(LoadOptions& options, std::string_view text) {
    constexpr std::string_view kPool = "pool:";
    if (text == "unique") {
        options.keys = Keys::kUnique;
    } else if (text.starts_with(kPool)) {
        options.keys = Keys::kPool;
        set(options.keys_in_pool, text.substr(kPool.size()));
    }
    if (options.keys == Keys::kNone || (options.keys == Keys::kPool && options.keys_in_pool == 0))
        usage_error("--key is unique or pool:N");
}

void set_body_size(LoadOptions& options, std::string_view text) {
    std::size_t size = 0;
    set(size, text);
    options.body.assign(size, 'x');
}

void read_body(LoadOptions& options, std::string_view path) {
    std::ifstream file{std::string(path), std::ios::binary};
    if (!file) usage_error("cannot read " + std::string(path));
    options.body.assign(std::istreambuf_iterator<char>(file), {});
    if (path.ends_with(".json")) options.content_type = "application/json";
}

struct Option {
    const char* name;
    int has_argument;
    void (*apply)(LoadOptions&, std::string_view value);
};

using O = LoadOptions;
using Text = std::string_view;

const Option kOptions[] = {
    {"port", required_argument, [](O& o, Text value) { set(o.port, value); }},
    {"path", required_argument, [](O& o, Text value) { o.path = value; }},
    {"slow-path", required_argument, [](O& o, Text value) { o.slow_path = value; }},
    {"slow-every", required_argument, [](O& o, Text value) { set(o.slow_every, value); }},
    {"extra-fields", required_argument, [](O& o, Text value) { set(o.extra_fields, value); }},
    {"body", required_argument, [](O& o, Text value) { set_body_size(o, value); }},
    {"body-file", required_argument, [](O& o, Text value) { read_body(o, value); }},
    {"chunked", no_argument, [](O& o, Text) { o.chunked = true; }},
    {"numbers", required_argument, [](O& o, Text value) { set(o.numbers, value); }},
    {"key", required_argument, [](O& o, Text value) { set_keys(o, value); }},
    {"seconds", required_argument, [](O& o, Text value) { set(o.seconds, value); }},
    {"rate", required_argument, [](O& o, Text value) { set(o.rate, value); }},
    {"requests", required_argument, [](O& o, Text value) { set(o.requests, value); }},
    {"warmup", required_argument, [](O& o, Text value) { set(o.warmup, value); }},
    {"connections", required_argument, [](O& o, Text value) { set(o.connections, value); }},
    {"depth", required_argument, [](O& o, Text value) { set(o.depth, value); }},
    {"idle", no_argument, [](O& o, Text) { o.mode = Mode::kIdle; }},
    {"wait", no_argument, [](O& o, Text) { o.mode = Mode::kWait; }},
    {"drip", no_argument, [](O& o, Text) { o.mode = Mode::kDrip; }},
    {"drip-bytes", required_argument, [](O& o, Text value) { set(o.drip_bytes, value); }},
    {"drip-every", required_argument, [](O& o, Text value) { set(o.drip_every_ms, value); }},
    {"pids", required_argument, [](O& o, Text value) { set(o.pids, value); }},
    {"help", no_argument,
     [](O&, Text) {
         std::fputs(kUsage, stdout);
         std::exit(0);
     }},
};

void check(const LoadOptions& options) {
    if (options.port == 0) usage_error("--port is missing");
    if (options.connections == 0) usage_error("--connections must be at least 1");
    if (options.depth == 0 || options.depth > kDepthMax) usage_error("--depth must be 1 to 256");
    if (options.rate > 0 && (options.requests > 0 || options.depth > 1)) {
        usage_error("--rate goes with neither --requests nor --depth");
    }
    if (options.slow_path.empty() != (options.slow_every == 0)) {
        usage_error("--slow-path and --slow-every belong together");
    }
}

}  // namespace

LoadOptions parse_load_options(int argc, char** argv) {
    std::vector<option> known;
    for (const Option& o : kOptions)
        known.push_back({o.name, o.has_argument, nullptr, 0});
    known.push_back({nullptr, 0, nullptr, 0});

    LoadOptions options;
    int index = 0;
    for (;;) {
        const int found = getopt_long(argc, argv, "", known.data(), &index);
        if (found == -1) break;
        if (found == '?') std::exit(2);  // getopt has printed the reason
        kOptions[index].apply(options, optarg == nullptr ? "" : optarg);
    }
    if (optind < argc) usage_error("unexpected argument: " + std::string(argv[optind]));
    check(options);
    return options;
}

}  // namespace outrider::bench
