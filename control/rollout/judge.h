// Compares each canary of a trial with all other sidecars together (docs/rollouts.md, "The judge"). Pure.
//
// The judge counts canaries, not requests: a burst of errors hurts one canary for one report, and a bad version hurts all of them
// for good. A *window* is the difference between two reports of one sidecar.
#pragma once

#include "control/rollout/keys.h"

namespace outrider::rollout {

class Judge {
  public:
    static constexpr std::uint64_t kRequestsMin = 50;

    enum class Verdict : std::uint8_t {
        kTooFew,   // the canaries need more requests
        kSuspect,  // the next reports decide
        kGood,
        kBad,  // final
    };

    // Takes the newest Counts of every sidecar that is in the trial now, by name. Counts that were seen before change nothing.
    Verdict weigh(Instant now, const std::map<std::string, Counts>& reports);
    // Some reports are not a part of the verdict yet.
    bool deliberating() const { return round_began_.has_value(); }
    // Returns "0.1% of 3,604 requests fail; elsewhere 0.1%".
    std::string figures() const;
    // Says why the verdict is kBad.
    const std::string& reason() const { return reason_; }

  private:
    struct Sum {
        double requests = 0, errors = 0, rejections = 0;
        double expected = 0;  // requests, at the earlier rate
        void add(const Sum& other);
        double share(double count) const { return requests > 0 ? count / requests : 0; }
        double failing() const { return share(errors + rejections); }
    };
    struct Witness {
        Counts counts;
        Sum window;
        Sum open, beside;     // unjudged windows, and the others'
        bool fresh = false;   // the window is not weighed
        unsigned streak = 0;  // worse windows in a row
    };
    struct Side {
        Sum all;
        std::map<std::string, double> failures;
    };

    void take(Witness& witness, const Counts& counts);
    static bool compare(Witness& canary);
    Verdict close_round(Instant now);
    Verdict weigh_traffic(Instant now, const Sum& tried, const Sum& elsewhere);
    Verdict condemn(const std::string& finding);

    std::map<std::string, Witness> witnesses_;
    Side canaries_, others_;
    std::optional<Instant> round_began_;
    std::optional<Instant> starved_since_;
    Verdict verdict_ = Verdict::kTooFew;
    std::string reason_;
};

// Returns "3,604".
std::string with_commas(std::uint64_t number);

}  // namespace outrider::rollout
