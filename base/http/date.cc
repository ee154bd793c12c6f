#include "base/http/date.h"

#include <cstdio>
#include <ctime>

namespace outrider::http {

std::string_view http_date(std::int64_t unix_seconds) {
    thread_local std::int64_t cached_for = -1;
    thread_local char text[32];
    if (unix_seconds != cached_for) {
        static constexpr const char* kDays[] = {"Sun", "Mon", "Tue", "Wed", "Thu", "Fri", "Sat"};
        static constexpr const char* kMonths[] = {"Jan", "Feb", "Mar", "Apr", "May", "Jun",
                                                  "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"};
        const std::time_t seconds = unix_seconds;
        std::tm parts{};
        ::gmtime_r(&seconds, &parts);
        // strftime() would follow the locale, and HTTP needs the English names.
        std::snprintf(text, sizeof text, "%s, %02u %s %04u %02u:%02u:%02u GMT", kDays[parts.tm_wday],
                      static_cast<unsigned>(parts.tm_mday) % 100, kMonths[parts.tm_mon],
                      static_cast<unsigned>(parts.tm_year + 1900) % 10000,
                      static_cast<unsigned>(parts.tm_hour) % 100, static_cast<unsigned>(parts.tm_min) % 100,
                      static_cast<unsigned>(parts.tm_sec) % 100);
        cached_for = unix_seconds;
    }
    return {text, kDateBytes};
}

}  // namespace outrider::http
