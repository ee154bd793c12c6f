// Says which groups of the changelog's upgrade steps concern a config file, for `outrider validate
// --upgrade`. A release rewrites this list together with its "Before you upgrade".
#pragma once

#include <string>
#include <vector>

#include "config/settings/settings.h"

namespace outrider::cli {

struct UpgradeTopic {
    std::string title;    // follows "If you use" in the changelog
    std::string setting;  // the first one that shows it
};

// The topics are in the changelog's order.
std::vector<UpgradeTopic> upgrade_topics(const config::Settings& settings);

}  // namespace outrider::cli
