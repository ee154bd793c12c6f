// Compares each canary of a trial with all other sidecars together (docs/rollouts.md, "The judge"). Pure.
//
// The judge counts canaries, not requests. A burst of errors affects one canary for one report, while a bad
// version affects all canaries permanently. A *window* is the difference between two reports of one sidecar.
#pragma once

#include "control/rollout/keys.h"

namespace outrider::rollout {

class Judge {
  public:
    static constexpr std::uint64_t kRequestsMin = 50;

    enum class CanaryResult : std::uint8_t {
        kTooFew,   // the canaries need more requests
        kSuspect,  // the next reports decide
        kGood,
        kBad,  // final
    };

    // Takes the newest Counts of every sidecar in the trial, by name. Repeated Counts change nothing.
    CanaryResult evaluate(Instant now, const std::map<std::string, Counts>& reports);
    // True while some reports are not yet part of the result.
    bool round_open() const { return round_began_.has_value(); }
    // Returns "0.1% of 3,604 requests fail; elsewhere 0.1%".
    std::string summary() const;
    // Says why the result is kBad.
    const std::string& reason() const { return reason_; }

  private:
    struct Sum {
        double requests = 0, errors = 0, rejections = 0;
        double expected = 0;  // requests, at the earlier rate
        void add(const Sum& other);
        double share(double count) const { return requests > 0 ? count / requests : 0; }
        double failing() const { return share(errors + rejections); }
    };
    struct Reporter {
        Counts counts;
        Sum window;
        Sum open, beside;     // unjudged windows, and the others'
        bool fresh = false;   // the window is not evaluated
        unsigned streak = 0;  // worse windows in a row
    };
    struct Side {
        Sum all;
        std::map<std::string, double> failures;
    };

    void take(Reporter& reporter, const Counts& counts);
    static bool compare(Reporter& canary);
    CanaryResult close_round(Instant now);
    CanaryResult evaluate_traffic(Instant now, const Sum& tried, const Sum& elsewhere);
    CanaryResult fail_trial(const std::string& finding);

    std::map<std::string, Reporter> reporters_;
    Side canaries_, others_;
    std::optional<Instant> round_began_;
    std::optional<Instant> starved_since_;
    CanaryResult result_ = CanaryResult::kTooFew;
    std::string reason_;
};

// Returns "3,604".
std::string with_commas(std::uint64_t number);

}  // namespace outrider::rollout
