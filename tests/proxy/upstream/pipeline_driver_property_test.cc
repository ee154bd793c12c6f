// Randomly combines requests across several loop iterations, fragmented responses, clients that leave, and
// every way in which a connection can end. A request must never get another request's response. Each response
// is delivered once, and requests without a response are returned.
//
// A failure prints its seed. OUTRIDER_CHANNEL_SEED=N runs only that seed.
#include <cstdlib>
#include <deque>
#include <set>

#include "base/random.h"
#include "tests/proxy/upstream/pipeline_driver_fixture.h"

namespace outrider::proxy::test::pipeline_driver_property_test {
namespace {

class PipelineDriverProperty : public PipelineDriverTest {
  protected:
    enum class Ending { kComplete, kReset, kCutAndReset, kFin, kCutAndFin, kExtra, kGarbage, kClosing };
    static constexpr int kEndings = 8;

    void run_one(std::uint64_t seed) {
        random_ = Random(seed);
        pending_.clear();
        left_.clear();
        completed_ = 0;
        open();
        for (std::uint64_t rounds = 1 + random_.below(5); rounds > 0; --rounds) {
            ask_some();
            if (random_.below(3) == 0) abandon_one();
            for (std::uint64_t count = random_.below(pending_.size() + 1); count > 0; --count)
                respond_next();
        }
        // Usually send more requests first, so that a reset finds some waiting. The server may already have
        // responded to all earlier ones.
        if (random_.below(4) != 0) ask_some();
        end_it(static_cast<Ending>(random_.below(kEndings)));
        check();
    }

    void check() {
        expect_nothing_astray();
        std::size_t ends = 0, failures = 0;
        for (std::size_t i = 0; i < requests_.size(); ++i) {
            const TestRequest& r = request(i);
            if (left_.contains(i)) continue;
            EXPECT_TRUE(r.over()) << r.name << ": " << r.heard;
            ends += r.heard.ends_with("end;") ? 1 : 0;
            failures += r.failed() ? 1 : 0;
            const bool was_completed = i < completed_;
            EXPECT_EQ(r.heard.ends_with("end;"), was_completed) << r.name << ": " << r.heard;
            returned_ += r.heard == "returned;" ? 1 : 0;
            if (r.heard.ends_with("returned;")) {
                EXPECT_EQ(r.heard, "returned;") << "it got no part of its response";
            }
        }
        EXPECT_LE(failures, 1u) << "only a request whose response had begun fails";
        EXPECT_LE(ends, completed_);
        delivered_ += ends;
        failed_ += failures;
    }

    std::size_t delivered_ = 0, returned_ = 0, failed_ = 0;  // over all seeds

  private:
    void ask_some() {
        if (gone_) return;
        const std::size_t first = requests_.size();
        run_.in_event([&] {
            for (std::uint64_t i = 1 + random_.below(4); i > 0; --i)
                send_request("r" + std::to_string(requests_.size()) + std::string(random_.below(40), 'x'));
        });
        for (std::size_t i = first; i < requests_.size(); ++i)
            pending_.push_back(i);
        ASSERT_TRUE(run_.until([&] { return server_->got("/" + requests_.back()->name + " "); }));
    }
    void abandon_one() {
        if (pending_.empty()) return;
        const std::size_t who = pending_[random_.below(pending_.size())];
        if (!left_.insert(who).second || request(who).over()) return;
        run_.in_event([&] { request(who).stream->abandon(); });
    }

    // Returns a response with random framing.
    std::string random_response(const std::string& name, const std::string& fields = "") {
        std::string wire;
        if (random_.below(4) == 0) wire += "HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n";
        if (random_.below(2) == 0) return wire + response(name, fields);
        char size[8];
        std::snprintf(size, sizeof size, "%zx", name.size() - 1);
        return wire + "HTTP/1.1 200 OK\r\n" + fields + "Transfer-Encoding: chunked\r\n\r\n1\r\n" +
               name.substr(0, 1) + "\r\n" + size + "\r\n" + name.substr(1) + "\r\n0\r\nX-T: 1\r\n\r\n";
    }
    void send_in_pieces(std::string_view wire) {
        const std::size_t size_max = random_.below(2) == 0 ? 5 : 200;
        while (!wire.empty()) {
            const std::size_t size = std::min<std::size_t>(1 + random_.below(size_max), wire.size());
            server_->send(wire.substr(0, size));
            if (random_.below(2) == 0) run_.settle(1);
            wire.remove_prefix(size);
        }
    }
    void respond_next() {
        send_in_pieces(random_response(request(pending_.front()).name));
        pending_.pop_front();
        ++completed_;
    }
    // Waits until the connection has read all sent bytes, since a reset discards what the kernel still holds.
    void until_taken_in(std::size_t part_of_next) {
        ASSERT_TRUE(run_.until([&] {
            if (responses_after_proof() != completed_) return false;
            return part_of_next == 0 || pending_.empty() || left_.contains(pending_.front()) ||
                   request(pending_.front()).body.size() == part_of_next;
        }));
    }
    bool all_but_those_who_left_are_over() {
        for (std::size_t i = 0; i < requests_.size(); ++i) {
            if (!left_.contains(i) && !request(i).over()) return false;
        }
        return true;
    }

    void end_it(Ending ending) {
        switch (ending) {
            case Ending::kComplete:
                while (!pending_.empty())
                    respond_next();
                break;
            case Ending::kReset:
            case Ending::kCutAndReset:
            case Ending::kFin:
            case Ending::kCutAndFin: {
                const bool cut = ending == Ending::kCutAndReset || ending == Ending::kCutAndFin;
                if (cut && !pending_.empty()) {
                    const std::string whole = response(request(pending_.front()).name);
                    send_in_pieces(std::string_view(whole).substr(0, whole.size() - 1));
                }
                if (ending == Ending::kFin || ending == Ending::kCutAndFin) {
                    server_->half_close();
                } else {
                    until_taken_in(cut && !pending_.empty() ? request(pending_.front()).name.size() - 1 : 0);
                    server_->reset();
                }
                break;
            }
            case Ending::kExtra:  // one response too many
                while (!pending_.empty())
                    respond_next();
                send_in_pieces(random_response("stray"));
                ASSERT_TRUE(run_.until([&] { return gone_; }));
                break;
            case Ending::kGarbage:
                send_in_pieces("HTTP/1.1 200 OK\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\nx");
                ASSERT_TRUE(run_.until([&] { return gone_; }));
                break;
            case Ending::kClosing:
                if (pending_.empty()) break;
                send_in_pieces(random_response(request(pending_.front()).name, "Connection: close\r\n"));
                pending_.pop_front();
                ++completed_;
                // Bytes after this response belong to no request.
                send_in_pieces(random_response("stray"));
                break;
        }
        ASSERT_TRUE(run_.until([&] { return all_but_those_who_left_are_over(); }));
    }

    Random random_{0};
    std::deque<std::size_t> pending_;  // response not sent yet
    std::set<std::size_t> left_;
    std::size_t completed_ = 0;  // counts from the first request
};

TEST_F(PipelineDriverProperty, NoResponseIsEverMisrouted) {
    const char* const one = std::getenv("OUTRIDER_CHANNEL_SEED");
    const std::uint64_t first = one != nullptr ? std::strtoull(one, nullptr, 10) : 1;
    const std::uint64_t last = one != nullptr ? first : 150;
    for (std::uint64_t seed = first; seed <= last; ++seed) {
        SCOPED_TRACE(testing::Message() << "OUTRIDER_CHANNEL_SEED=" << seed);
        run_one(seed);
        if (HasFailure()) return;
    }
    if (one != nullptr) return;
    EXPECT_GT(delivered_, 300u);  // each outcome must be common
    EXPECT_GT(returned_, 50u);
    EXPECT_GT(failed_, 10u);
}

}  // namespace
}  // namespace outrider::proxy::test::pipeline_driver_property_test
