// Builds manifests for the tests of `outrider inject`, and reads its output as a kubelet would.
#pragma once

#include <algorithm>
#include <string>
#include <vector>

#include <gtest/gtest.h>

#include "cli/inject/control.h"
#include "cli/inject/inject.h"
#include "cli/inject/yaml_reader.h"
#include "config/load.h"

namespace outrider::cli::injection {

inline std::string replaced(std::string text, const std::string& from, const std::string& to) {
    for (std::size_t i = 0; (i = text.find(from, i)) != std::string::npos; i += to.size())
        text.replace(i, from.size(), to);
    return text;
}

// Each argument contains whole, unindented lines, which are added to the container, the pod and the
// Deployment's spec, respectively.
inline std::string deployment(const std::string& container = "ports: [{ containerPort: 8000 }]",
                              const std::string& pod = "", const std::string& spec = "") {
    const auto lines = [](const std::string& text, std::size_t columns) {
        const std::string indent(columns, ' ');
        return text.empty() ? "" : indent + replaced(text, "\n", "\n" + indent) + "\n";
    };
    return "# The shop.\napiVersion: apps/v1\nkind: Deployment\nmetadata: { name: shop }   # stays\nspec:\n" +
           lines(spec, 2) + "  template:\n    metadata:\n      labels: { app: shop }\n    spec:\n" +
           lines(pod, 6) +
           "      # The first container.\n      containers:\n        - name: app\n"
           "          image: 'shop:1'\n          command: [serve]\n" +
           lines(container, 10);
}

inline std::string service(const std::string& ports, const std::string& name = "shop") {
    return "---\napiVersion: v1\nkind: Service\nmetadata: { name: " + name +
           " }\nspec:\n  selector: { app: shop }\n  ports: [" + ports + "]\n";
}

inline constexpr const char* kNamedPort = "ports: [{ name: web, containerPort: 8000 }]";

// Returns a Deployment with a named port, and its Service.
inline std::string shop(const std::string& pod = "", const std::string& spec = "") {
    return deployment(kNamedPort, pod, spec) + service("{ port: 80, targetPort: web }");
}

inline std::string annotated(const std::string& text, const std::string& annotation) {
    return replaced(text, "      labels:", "      annotations: { " + annotation + " }\n      labels:");
}

inline std::string config_map(const std::string& file) {
    return "---\napiVersion: v1\nkind: ConfigMap\nmetadata: { name: own }\ndata:\n  sidecar.toml: " +
           Json(file).dump() + "\n";
}

inline Json yaml(const std::string& text) {
    return read_yaml(text)->at(0).value;
}

#define EXPECT_VALUE(value, text) EXPECT_TRUE(same_value(value, yaml(text))) << (value).dump()
#define EXPECT_PART(text, part) EXPECT_PRED_FORMAT2(testing::IsSubstring, part, text)

// Most tests are not about idempotency keys, so they run with --no-keys.
inline InjectOptions with_choice_of_keys(InjectOptions options) {
    options.no_keys = options.keys_secret.empty();
    return options;
}

inline std::string refusal(const std::string& text, const InjectOptions& options = {}) {
    const Result<Injected> result = inject(text, with_choice_of_keys(options));
    return result ? "no refusal" : result.error().message;
}

// Runs the injection, and checks two properties that every output must have: the config file loads, and a
// second injection changes nothing.
struct Output {
    explicit Output(const std::string& input, const InjectOptions& options = {}) {
        const Result<Injected> result = inject(input, with_choice_of_keys(options));
        if (!result) throw std::runtime_error(result.error().message);
        text = result->text;
        for (const std::string& note : result->notes)
            notes += note + "\n";
        const auto documents = read_yaml(text);
        for (const YamlDocument& document : *documents) {
            const Json& items = items_of(at(document.value, "items"));
            if (items.empty()) objects.push_back(document.value);
            objects.insert(objects.end(), items.begin(), items.end());
        }
        for (const InjectOptions& again : {options, InjectOptions{}}) {
            const Result<Injected> twice = inject(text, again);
            EXPECT_EQ(twice ? twice->text : twice.error().message, text);
        }
        const bool is_exactly_once = file().find("\"exactly-once\"") != std::string::npos;
        if (!file().empty()) load(is_exactly_once ? "postgres://db/shop" : "redis://keys");
    }

    const Json& object(const std::string& kind, std::size_t index = 0) const {
        static const Json null;
        for (const Json& one : objects) {
            if (at(one, "kind") != kind) continue;
            if (index == 0) return one;
            --index;
        }
        return null;
    }
    const Json& pod_template() const { return at(objects.at(0), "spec", "template"); }
    const Json& pod() const { return at(pod_template(), "spec"); }
    const Json& app() const { return named(at(pod(), "containers"), "app"); }
    const Json& sidecar() const { return named(at(pod(), "initContainers"), "outrider"); }
    const Json& variable(const char* name) const { return named(at(sidecar(), "env"), name); }
    std::string file() const {
        return objects.empty() ? ""
                               : text_of(at(pod_template(), "metadata", "annotations", "outrider/config"));
    }
    const Json& target(std::size_t port = 0, std::size_t index = 0) const {
        return at(at(object("Service", index), "spec", "ports").at(port), "targetPort");
    }
    bool says(const std::string& part) const { return notes.find(part) != std::string::npos; }

    void load(const std::string& url = "redis://keys") {
        const auto env = [&](const std::string& name) -> std::optional<std::string> {
            if (name == "POD_IP") return "fd00::1";
            if (name == "POD_NAME") return "shop-1";
            if (name == "POD_NAMESPACE") return "prod";
            const Json& one = variable(name.c_str());
            if (one.is_null()) return std::nullopt;
            if (control_placeholders().contains(name)) return control_placeholders().at(name);
            return name == "KEYS_URL" ? url : text_of(at(one, "value"));
        };
        const config::LoadResult loaded =
            config::parse(file(), "sidecar.toml", env, "host", Bytes{256 << 20});
        for (const config::Diagnostic& diagnostic : loaded.diagnostics)
            ADD_FAILURE() << config::to_string(diagnostic) << "\n" << file();
        settings = loaded.settings.value();
    }

    std::string text;
    std::string notes;
    std::vector<Json> objects;
    config::Settings settings;
};

}  // namespace outrider::cli::injection
