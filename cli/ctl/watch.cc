// `outrider ctl watch` prints events as they happen, across disconnects and compactions, until Ctrl-C.
#include "control/client/watch.h"

#include <csignal>

#include "base/terminal.h"
#include "base/uv/acceptor.h"
#include "cli/ctl/run.h"

namespace outrider::cli {
namespace {

struct WatchArguments {
    std::string key;
    std::string end;
    bool prefix = false;
    bool previous = false;
    bool state = false;
    std::int64_t revision = 0;
    std::int64_t count = 0;  // 0 for no limit

    client::WatchCursor::First starting_point() const {
        if (state) return client::WatchCursor::First::kState;
        return revision > 0 ? client::WatchCursor::First::kRevision : client::WatchCursor::First::kNow;
    }

    client::WatchOptions options(Duration timeout) const {
        client::WatchOptions out;
        out.check_timeout = timeout / 2;
        out.cursor.range.key = key.empty() ? std::string(1, '\0') : key;
        out.cursor.range.end = prefix ? client::prefix_end(key) : end;
        out.cursor.first = starting_point();
        out.cursor.revision = {revision};
        out.cursor.prev_kv = previous;
        return out;
    }
};

class WatchRun {
  public:
    WatchRun(CtlRun& run, const WatchArguments& arguments)
        : run_(run),
          arguments_(arguments),
          watch_(
              run.client(), arguments.options(run.options().timeout_value()),
              [this](const client::WatchUpdate& update) { show(update); },
              [this](const std::string& reason) { on_error(reason); }),
          signals_(run.loop(), {SIGINT, SIGTERM}, [this](int) { run_.finish(); }) {
        // An established watch runs forever; a watch that is never established is a failure.
        run.loop().after(run.options().timeout_value(), [this] {
            if (!watch_.ever_streamed()) run_.fail("no endpoint responded: " + printable(last_error_));
        });
    }

  private:
    void show(const client::WatchUpdate& update) {
        const bool lost = update.why == client::WatchUpdate::Why::kCompacted ||
                          update.why == client::WatchUpdate::Why::kHistoryLost;
        if (lost) {
            std::fprintf(stderr, "outrider ctl: %s; the next lines show the difference at revision %lld\n",
                         update.why == client::WatchUpdate::Why::kCompacted
                             ? "some events were compacted before they could be sent"
                             : "the cluster lost its history",
                         static_cast<long long>(update.revision.value));
        }

        std::string text;
        for (const v3::Event& event : update.events) {
            text += run_.json() ? client::to_json(event) + "\n" : line_of(event);
            ++shown_;
            if (shown_ == arguments_.count) break;
        }
        run_.print(text);
        if (arguments_.count != 0 && shown_ >= arguments_.count) run_.finish();
    }

    static std::string line_of(const v3::Event& event) {
        const bool deleted = event.type() == v3::Event::DELETE;
        std::string line = (deleted ? "DELETE " : "PUT    ") + std::to_string(event.kv().mod_revision()) +
                           "  " + printable(event.kv().key());
        if (!deleted) line += "  " + printable(event.kv().value());
        if (event.has_prev_kv()) line += "  (before: " + printable(event.prev_kv().value()) + ")";
        return line + "\n";
    }

    // Reports a repeated failure only once: the watch retries by itself.
    void on_error(const std::string& reason) {
        if (!watch_.ever_streamed() && watch_.secret_refused()) {
            run_.fail(printable(reason));
            return;
        }

        const bool repeated = reason == last_error_;
        last_error_ = reason;
        if (watch_.ever_streamed() && !repeated)
            print_escaped_line(stderr, "outrider ctl: resuming the watch after an error: " + reason);
    }

    CtlRun& run_;
    const WatchArguments& arguments_;
    client::Watch watch_;
    uv::Signals signals_;
    std::string last_error_;
    std::int64_t shown_ = 0;
};

}  // namespace

void add_ctl_watch(CLI::App& ctl, const CtlOptionsPtr& options) {
    auto arguments = std::make_shared<WatchArguments>();
    auto* watch =
        ctl.add_subcommand("watch", "Print changes to a key or a range as they happen, until Ctrl-C");
    watch->add_option("key", arguments->key, "The key, or the start of a range")->required();
    auto* end = watch->add_option("end", arguments->end, "The end of the range (exclusive)");
    watch->add_flag("--prefix", arguments->prefix, "Watch all keys with this prefix (\"\" selects every key)")
        ->excludes(end);
    auto* revision =
        watch->add_option("--revision", arguments->revision, "Start with the changes made at this revision")
            ->check(whole_number(1));
    watch->add_flag("--state", arguments->state, "Start with the current keys, each as a PUT")
        ->excludes(revision);
    watch->add_flag("--previous", arguments->previous, "Also print the previous values");
    watch->add_option("--count", arguments->count, "Exit after this many changes")->check(whole_number(1));
    watch->callback([arguments, options] {
        CtlRun run(*options);
        std::unique_ptr<WatchRun> watching;
        *options->exit_code = run.run([&] { watching = std::make_unique<WatchRun>(run, *arguments); });
    });
}

}  // namespace outrider::cli
