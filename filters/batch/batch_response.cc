#include "filters/batch/batch_response.h"

#include <algorithm>
#include <iterator>

#include "base/bytes.h"
#include "base/contains.h"

namespace outrider::filters {
namespace {

// Older versions of ClickHouse, such as Debian's, respond with 500 to a row that they cannot parse. Any
// version may do so if a row fails a computed column or a constraint. The response's body begins with an
// error code. Only these codes count, because other errors may occur after rows were written.
bool is_clickhouse_row_error(std::string_view body) {
    constexpr std::string_view kPrefix = "Code: ";
    constexpr std::string_view kParseCodes[] = {"6",  "25", "26",  "27",  "32",  "38",  "41", "53",
                                                "69", "72", "117", "130", "131", "321", "376"};
    // These mean a failed conversion, a division by zero, arrays of unequal sizes, a NULL in a column that
    // allows none, throwIf(), a decimal overflow and a violated constraint.
    constexpr std::string_view kValueCodes[] = {"70", "153", "190", "349", "395", "407", "469"};
    if (!body.starts_with(kPrefix) || body.find("DB::") == std::string_view::npos) return false;
    // If a row has an unknown enum value, ClickHouse reports a generic error code that is not listed. The
    // message still reveals a parse error, because only parse errors mention a row.
    if (body.find("(at row ") != std::string_view::npos) return true;
    body.remove_prefix(kPrefix.size());
    const std::string_view code = body.substr(0, body.find_first_of(",."));
    return contains(kParseCodes, code) || contains(kValueCodes, code);
}

}  // namespace

AfterRefusal after_refusal(int status, std::string_view body, SecondTry second_try) {
    const bool bad_content =
        status == 400 || status == 413 || status == 422 || (status == 500 && is_clickhouse_row_error(body));
    if (second_try == SecondTry::kMayDouble)
        return bad_content ? AfterRefusal::kUnknown : AfterRefusal::kShareStatus;

    // Splitting the call does not help with these statuses. After a 401, the halves would have the same
    // rejected credentials. After a 408, the server may still commit the original call. A 429 asks for fewer
    // calls, not more.
    const bool is_about_call = status == 401 || status == 408 || status == 429;
    const bool bad_item = bad_content || (status / 100 == 4 && !is_about_call) ||
                          (status == 500 && second_try == SecondTry::kSafe);
    if (!bad_item) return AfterRefusal::kShareStatus;

    // If a materialized view rejects a row, ClickHouse has already stored the rows in their table. Resending
    // the halves would store those rows twice.
    const bool stored =
        second_try == SecondTry::kAtomic && body.find("while pushing to view") != std::string_view::npos;
    return stored ? AfterRefusal::kUnknown : AfterRefusal::kSendHalves;
}

}  // namespace outrider::filters
