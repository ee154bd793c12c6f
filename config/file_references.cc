#include "config/file_references.h"

#include <algorithm>
#include <functional>

#include "base/bytes.h"
#include "base/utf8.h"
#include "config/text/diagnostics.h"
#include "config/text/environment.h"
#include "config/text/field_printer.h"

namespace outrider::config {
namespace {

using OnString = std::function<void(const std::string& place, const Value& string)>;

// A file and the printed settings spell a place alike: header names are in lower case, and an array's first
// element has no index, because a list of one string is also written as that string.
void for_each_string(const Value& value, const std::string& place, const OnString& visit) {
    if (value.kind == Value::Kind::kString) visit(place, value);
    for (std::size_t i = 0; i < value.elements.size(); ++i)
        for_each_string(value.elements[i], i == 0 ? place : indexed(place, i), visit);
    for (const Member& member : value.members) {
        std::string key = key_text(member.key);
        std::ranges::transform(key, key.begin(), ascii_lower);
        for_each_string(member.value, place.empty() ? key : place + "." + key, visit);
    }
}

// A default, a query or a URL may have a literal secret beside a reference.
bool may_spell_out_password(std::string_view written) {
    if (written.find(":-") != std::string_view::npos || written.find('?') != std::string_view::npos)
        return true;
    const std::size_t at = written.find('@');
    return at != std::string_view::npos && !written.substr(0, at).ends_with('}') &&
           written.substr(0, at).find("://") != std::string_view::npos;
}

}  // namespace

void add_file_references(const Member& section, FileReferences& out) {
    for_each_string(section.value, section.key, [&](const std::string& place, const Value& string) {
        if (refers_to_file(string.string))
            out[place] = may_spell_out_password(string.string) ? "***" : string.string;
    });
}

bool route_has_file_reference(const FileReferences& references, std::size_t index) {
    const std::string place = (index == 0 ? "route" : indexed("route", index)) + ".";
    const auto found = references.lower_bound(place);
    return found != references.end() && found->first.starts_with(place);
}

std::string with_file_references(std::string_view toml, const FileReferences& references) {
    if (references.empty()) return std::string(toml);
    Diagnostics ignored("");
    std::map<Position, const std::string*> written;
    for_each_string(parse_document(toml, ignored), "", [&](const std::string& place, const Value& string) {
        if (const auto found = references.find(place); found != references.end())
            written[string.at] = &found->second;
    });

    std::string out;
    for (unsigned line = 1; !toml.empty(); ++line) {
        std::string_view rest = take_until(toml, '\n');
        for (unsigned column = 1; !rest.empty();) {
            const auto found = written.find({line, column});
            const std::string_view part = rest.substr(0, found == written.end() ? 1 : end_of_string(rest, 0));
            out += found == written.end() ? std::string(part) : toml_string(*found->second);
            // A column counts code points.
            column += static_cast<unsigned>(utf8_length(part));
            rest.remove_prefix(part.size());
        }
        out += '\n';
    }
    return out;
}

}  // namespace outrider::config
