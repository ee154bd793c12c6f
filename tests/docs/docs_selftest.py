#!/usr/bin/env python3
"""Tests docs.py: it must accept a small correct tree, and report each error that is introduced into it."""

import os
import stat
import sys
import tempfile
import unittest

sys.path.insert(0, os.path.dirname(os.path.abspath(__file__)))

import docs  # noqa: E402

FAKE = """#!/bin/sh
case "$*" in
    "--help") printf 'Usage\\n\\nSubcommands:\\n  run      Run\\n  ready    Ready\\n  ctl      Ctl\\n' ;;
    "ctl --help") printf '  --endpoints TEXT\\n\\nSubcommands:\\n  kv       Keys\\n' ;;
    "ctl kv --help") printf '  --limit INT\\n' ;;
    "ready --help") printf '  --timeout TEXT\\n' ;;
    "run --help") printf '  -c,--config TEXT\\n' ;;
    validate*) if grep -q wrong "$3"; then echo "$3:1:1: wrong"; exit 1; else echo OK; fi ;;
esac
"""

TREE = {
    "README.md": "# A\n[b](docs/http.md#what-is-it)\n"
    "`scripts/demo` `base/` `x.cc` `outrider ready --timeout 1s` `POST /drain`\n"
    "```toml\na = 1\n```\n```\noutrider run -c f.toml\noutrider ctl --endpoints x kv a --limit 1\n"
    "outrider ctl: no\nscripts/demo\n```\n", "ARCHITECTURE.md": "# B\n`Thing::go` in `base/x.cc`\n",
    "docs/http.md": "# What is it?\n`connection_refused`\n```toml\nb = 1\n```\n",
    "docs/admin.md": "# C\n| `/ready` | GET | x |\n| `/drain` | POST | y |\n",
    "docs/settings/route.md": "# R\n",
    "docs/tls.md": "# T\n", "docs/troubleshooting.md": "# T\n",
    "deploy/pod.yaml": "data:\n  s.toml: |\n"
    "    c = 1\n\n    d = 1\nkind: x\nexec: [\"outrider\", \"ready\", \"--timeout\", \"1s\"]\n",
    "deploy/o.service": "ExecStart=/usr/local/bin/outrider run -c /etc/f.toml\n",
    "proxy/failure/problem.cc": 'return {502, "connection_refused", "x"};\n',
    "CONTRIBUTING.md": "# C\n", "SECURITY.md": "# S\n",
    "base/x.cc": "void Thing::go() {}\n", "scripts/demo": "\n", "outrider": FAKE,
}


class Docs(unittest.TestCase):
    def found(self, **lies):
        """Returns the rules that fail after a replacement. Each keyword is a file name, with _ for / and .,
        and its value is (old, new)."""
        with tempfile.TemporaryDirectory() as root:
            for path, text in TREE.items():
                key = path.replace("/", "_").replace(".", "_")
                if key in lies:
                    old, new = lies[key]
                    self.assertIn(old, text)
                    text = text.replace(old, new)
                file = os.path.join(root, path)
                os.makedirs(os.path.dirname(file), exist_ok=True)
                with open(file, "w", encoding="utf-8") as stream:
                    stream.write(text)
            outrider = os.path.join(root, "outrider")
            os.chmod(outrider, os.stat(outrider).st_mode | stat.S_IXUSR)
            return [violation.rule for violation in docs.check(root, outrider)]

    def test_accurate_docs_pass(self):
        self.assertEqual(self.found(), [])

    def test_each_inaccuracy_is_reported(self):
        lies = [
            ("file", dict(README_md=("`scripts/demo`", "`scripts/none`"))),
            ("file", dict(README_md=("`x.cc`", "`y.cc`"))),
            ("file", dict(README_md=("\nscripts/demo\n```", "\nscripts/none\n```"))),
            ("name", dict(ARCHITECTURE_md=("Thing::go", "Thing::stay"))),
            ("toml", dict(README_md=("a = 1", "wrong = 1"))),
            ("toml", dict(deploy_pod_yaml=("d = 1", "wrong = 1"))),
            ("toml", {"docs_settings_route_md": ("# R\n", "# R\n```toml\nwrong = 1\n```\n")}),
            ("admin", dict(README_md=("POST /drain", "GET /drain"))),
            ("subcommand", dict(README_md=("outrider ready", "outrider steady"))),
            ("subcommand", dict(README_md=("--timeout", "--time"))),
            ("subcommand", dict(README_md=("outrider run", "outrider walk"))),
            ("subcommand", dict(README_md=("kv a", "lease a"))),
            ("subcommand", dict(README_md=("--endpoints", "--ends"))),
            ("subcommand", dict(README_md=("--limit", "--limits"))),
            ("subcommand", dict(deploy_pod_yaml=('"ready"', '"steady"'))),
            ("subcommand", dict(deploy_o_service=("outrider run", "outrider walk"))),
            ("error", dict(docs_http_md=("connection_refused", "connection_lost"))),
        ]
        for rule, lie in lies:
            with self.subTest(rule=rule, lie=lie):
                self.assertEqual(self.found(**lie), [rule])

    def test_too_few_config_examples_fail_the_check(self):
        self.assertEqual(self.found(README_md=("```toml", "```"),
                                    docs_http_md=("```toml", "```")), ["toml"])


if __name__ == "__main__":
    unittest.main()
