#include "cli/inject/inject.h"

#include <algorithm>
#include <map>
#include <sstream>

#include <yaml-cpp/eventhandler.h>
#include <yaml-cpp/yaml.h>

#include "base/check.h"
#include "cli/inject/sidecar_text.h"

namespace outrider::cli {
namespace {

constexpr std::size_t kTextMax = std::size_t{4} * 1024 * 1024;  // config::read_file truncates above this

using Path = std::vector<std::string>;

// Maps each workload kind to the path of its pod spec.
const std::map<std::string, Path>& workloads() {
    static const Path in_template = {"spec", "template", "spec"};
    static const std::map<std::string, Path> all = {
        {"apps/Deployment", in_template},
        {"apps/StatefulSet", in_template},
        {"apps/DaemonSet", in_template},
        {"batch/Job", in_template},
        {"batch/CronJob", {"spec", "jobTemplate", "spec", "template", "spec"}}};
    return all;
}

struct Entry {
    YAML::Node key, value;
};

Entry find(const YAML::Node& map, const std::string& name) {
    if (map.IsMap()) {
        for (const auto& entry : map)
            if (entry.first.IsScalar() && entry.first.Scalar() == name) return {entry.first, entry.second};
    }
    return {YAML::Node(YAML::NodeType::Undefined), YAML::Node(YAML::NodeType::Undefined)};
}

std::string scalar(const YAML::Node& map, const std::string& name) {
    const YAML::Node value = find(map, name).value;
    return value.IsDefined() && value.IsScalar() ? value.Scalar() : "";
}

bool has(const YAML::Node& list, const std::string& name) {
    return list.IsDefined() && list.IsSequence() &&
           std::any_of(list.begin(), list.end(),
                       [&](const auto& item) { return scalar(item, "name") == name; });
}

// Formats the node as JSON, which is also valid YAML flow style.
std::string flow(const YAML::Node& node) {
    if (node.IsScalar()) {
        const std::string& text = node.Scalar();
        const bool plain = node.Tag() == "?" && (text == "true" || text == "false" ||
                                                 text.find_first_not_of("0123456789") == std::string::npos);
        return plain ? text : '"' + text + '"';
    }
    std::string items;
    for (const auto& item : node) {
        if (!items.empty()) items += ", ";
        items += node.IsMap() ? flow(item.first) + ": " + flow(item.second) : flow(item);
    }
    return node.IsMap() ? "{" + items + "}" : "[" + items + "]";
}

std::vector<std::string_view> lines_of(std::string_view text) {
    std::vector<std::string_view> lines;
    while (!text.empty()) {
        const std::size_t end = std::min(text.find('\n'), text.size() - 1) + 1;
        lines.push_back(text.substr(0, end));
        text.remove_prefix(end);
    }
    return lines;
}

// Holds the text to insert into one of the pod's lists, in both of YAML's styles.
struct Addition {
    std::string list;                // "initContainers"
    std::vector<std::string> lines;  // without indentation and line ends
    std::string json;
};

std::vector<Addition> read_sidecar(std::string_view image) {
    std::string text = kSidecarText;
    if (!image.empty()) {
        const std::size_t at = text.find("image: ") + 7;
        text.replace(at, text.find('\n', at) - at, image);
    }
    const std::vector<std::string_view> lines = lines_of(text);
    std::vector<Addition> all;
    for (const auto& entry : YAML::Load(text)["spec"]["template"]["spec"]) {
        const YAML::Node& list = entry.second;
        const std::string items = flow(list);
        Addition addition{entry.first.Scalar(), {}, items.substr(1, items.size() - 2)};
        const auto column = static_cast<std::size_t>(list.Mark().column);
        for (auto i = static_cast<std::size_t>(list.Mark().line); i < lines.size(); ++i) {
            if (lines[i].find_first_not_of(' ') < column) break;
            addition.lines.emplace_back(lines[i].substr(column, lines[i].size() - column - 1));
        }
        all.push_back(std::move(addition));
    }
    return all;
}

// yaml-cpp 0.7 parses a text such as ", a" into endless documents. This handler throws at the second one.
class EndlessCheck : public YAML::EventHandler {
  public:
    explicit EndlessCheck(const std::string& text) {
        std::istringstream stream(text);
        YAML::Parser parser(stream);
        while (parser.HandleNextDocument(*this)) {
        }
    }

  private:
    using Mark = YAML::Mark;
    using Text = const std::string&;
    using Anchor = YAML::anchor_t;
    using Style = YAML::EmitterStyle::value;

    void OnDocumentStart(const Mark& mark) override {
        if (mark.pos == last_) throw YAML::Exception(mark, "a document cannot begin with this");
        last_ = mark.pos;
    }
    void OnDocumentEnd() override {}
    void OnNull(const Mark&, Anchor) override {}
    void OnAlias(const Mark&, Anchor) override {}
    void OnScalar(const Mark&, Text, Anchor, Text) override {}
    void OnSequenceStart(const Mark&, Text, Anchor, Style) override {}
    void OnSequenceEnd() override {}
    void OnMapStart(const Mark&, Text, Anchor, Style) override {}
    void OnMapEnd() override {}

    int last_ = -1;
};

struct Insertion {
    std::size_t at;
    std::string text;
};

// Finds what must be inserted where. Throws YAML::Exception, as the parser does.
class Injector {
  public:
    Injector(std::string_view text, std::string_view image) : text_(text), image_(image) {
        const std::string copy(text);
        const EndlessCheck check(copy);
        for (const YAML::Node& document : YAML::LoadAll(copy))
            if (!document.IsNull()) visit(document);
    }

    std::vector<Insertion> insertions;  // in text order
    std::vector<std::string> notes;

  private:
    void visit(const YAML::Node& document) {
        const std::string version = scalar(document, "apiVersion");
        const std::string kind = scalar(document, "kind");
        const std::string name = kind + "/" + scalar(find(document, "metadata").value, "name");
        const auto workload = workloads().find(version.substr(0, version.find('/') + 1) + kind);
        if (workload == workloads().end()) {
            notes.push_back(kind.empty() ? "line " + std::to_string(document.Mark().line + 1) +
                                               ": a document without a kind is no workload"
                                         : name + " is no workload");
            return;
        }
        Entry pod{{}, document};
        for (const std::string& step : workload->second) {
            const Entry next = find(pod.value, step);
            if (!next.value.IsDefined() || !next.value.IsMap())
                throw YAML::Exception(pod.value.Mark(), name + " has no " + step + " with keys in it");
            pod.key.reset(next.key);  // assignment would change the document
            pod.value.reset(next.value);
        }
        if (has(find(pod.value, "initContainers").value, "outrider") ||
            has(find(pod.value, "containers").value, "outrider")) {
            notes.push_back(name + " has a container named outrider already");
            return;
        }
        // A key that is added beside `<<` would hide the list that comes with it.
        if (const Entry merge = find(pod.value, "<<"); merge.key.IsDefined())
            throw YAML::Exception(merge.key.Mark(), "the pod's spec merges another one; write it out");
        for (const std::string volume : {"outrider", "outrider-run"}) {
            if (has(find(pod.value, "volumes").value, volume))
                throw YAML::Exception(find(pod.value, "volumes").key.Mark(),
                                      name + " has a volume named " + volume +
                                          ", which `outrider inject` adds; delete or rename that volume");
        }
        for (const Addition& addition : read_sidecar(image_))
            add(pod, addition);
    }

    void add(const Entry& pod, const Addition& addition) {
        const Entry list = find(pod.value, addition.list);
        const bool is_new = !list.key.IsDefined();
        const Entry& parent = is_new ? pod : list;
        if (!is_new && !list.value.IsSequence())
            throw YAML::Exception(list.key.Mark(),
                                  addition.list + " is no list; correct it or delete the line");
        if (parent.value.Mark().pos < parent.key.Mark().pos)
            throw YAML::Exception(parent.key.Mark(), parent.key.Scalar() + " is an alias; write it out");

        if (parent.value.Style() == YAML::EmitterStyle::Flow) {
            const auto at = static_cast<std::size_t>(parent.value.Mark().pos);
            if (text_[at] != '{' && text_[at] != '[') refuse_properties(parent.value);
            const std::string text =
                is_new ? '"' + addition.list + "\": [" + addition.json + "]" : addition.json;
            insertions.push_back({at + 1, text + (parent.value.size() > 0 ? ", " : "")});
            return;
        }
        add_lines(parent, addition, is_new);
    }

    // Inserts below the line of the parent's key, so that comments stay with the lines they describe.
    void add_lines(const Entry& parent, const Addition& addition, bool is_new) {
        const std::size_t at = text_.find('\n', static_cast<std::size_t>(parent.key.Mark().pos)) + 1;
        // The next line with content is the first line of the parent's value.
        std::size_t first = text_.find_first_not_of(" \r\n", at);
        while (first < text_.size() && text_[first] == '#')
            first = text_.find_first_not_of(" \r\n", text_.find('\n', first));
        if (first >= text_.size() || text_[first] == '&' || text_[first] == '!')
            refuse_properties(parent.value);
        std::string indent(first - text_.rfind('\n', first) - 1, ' ');
        const std::string line_end = text_.substr(0, at).ends_with("\r\n") ? "\r\n" : "\n";
        std::string text;
        if (is_new) {
            text = indent + addition.list + ":" + line_end;
            indent += "  ";
        }
        for (const std::string& line : addition.lines)
            text += indent + line + line_end;
        insertions.push_back({at, std::move(text)});
    }

    [[noreturn]] static void refuse_properties(const YAML::Node& node) {
        throw YAML::Exception(node.Mark(), "an anchor or tag stands where the sidecar must go; write it out");
    }

    std::string_view text_;
    std::string_view image_;
};

}  // namespace

bool is_image(std::string_view text) {
    constexpr std::string_view kWord = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789";
    constexpr std::string_view kBetween = "./:@_-";
    const auto is_word = [&](char c) { return kWord.find(c) != std::string_view::npos; };
    return text.empty() || (is_word(text.front()) && is_word(text.back()) &&
                            std::all_of(text.begin(), text.end(), [&](char c) {
                                return is_word(c) || kBetween.find(c) != std::string_view::npos;
                            }));
}

Result<Injected> inject(std::string_view text, std::string_view image) {
    require(is_image(image), "inject() needs a valid image name");
    if (text.size() > kTextMax) return Error{"1:1: the file is larger than 4 MiB"};
    if (text.find('\0') != std::string_view::npos) return Error{"1:1: the file is not UTF-8 text"};
    const std::size_t mark = text.starts_with("\xEF\xBB\xBF") ? 3 : 0;  // the parser skips the BOM
    try {
        Injector injector(text.substr(mark), image);
        std::stable_sort(injector.insertions.begin(), injector.insertions.end(),
                         [](const Insertion& a, const Insertion& b) { return a.at < b.at; });
        Injected out{std::string(text.substr(0, mark)), std::move(injector.notes)};
        std::size_t copied = mark;
        for (const Insertion& insertion : injector.insertions) {
            out.text += text.substr(copied, mark + insertion.at - copied);
            out.text += insertion.text;
            copied = mark + insertion.at;
        }
        out.text += text.substr(copied);
        // The new text must read back as workloads with a sidecar.
        if (!Injector(std::string_view(out.text).substr(mark), image).insertions.empty())
            return Error{"1:1: the sidecar finds no place in this layout"};
        return out;
    } catch (const YAML::Exception& e) {
        return Error{std::to_string(e.mark.line + 1) + ":" + std::to_string(e.mark.column + 1) + ": " +
                     e.msg};
    }
}

}  // namespace outrider::cli
