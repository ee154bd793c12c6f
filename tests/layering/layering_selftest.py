#!/usr/bin/env python3
"""Tests that layering.py detects violations. Each test writes a small tree with one violation."""

import os
import tempfile
import unittest
from typing import Dict, List

import layering


def rules(files: Dict[str, str], **options) -> List[str]:
    """Returns "file:line: rule" for every violation in a tree that consists of these files."""
    with tempfile.TemporaryDirectory() as root:
        for name, text in files.items():
            path = os.path.join(root, name)
            os.makedirs(os.path.dirname(path), exist_ok=True)
            with open(path, "w", encoding="utf-8") as stream:
                stream.write(text)
        _, found = layering.check(root, options.get("allowed", {}))
        return [f"{v.file}:{v.line}: {v.rule}" for v in found]


class Style(unittest.TestCase):
    def test_a_long_comment_is_caught(self):
        self.assertEqual(["base/a.cc:1: columns"], rules({"base/a.cc": "// " + "a" * 108 + "\n"}))


class Layers(unittest.TestCase):
    def test_downward_dependencies_pass(self):
        self.assertEqual([], rules({
            "base/units.cc": '#include "base/result.h"\n',
            "base/uv/loop.cc": '#include "base/uv/loop.h"\n#include "base/time.h"\n#include <uv.h>\n',
            "base/http/codec.cc": '#include "base/uv/loop.h"\n#include <llhttp.h>\n', "config/load.cc":
            '#include "config/settings/settings.h"\n#include "base/units.h"\n#include <toml++/toml.h>\n',
            "filters/limits/limit.cc": '#include "filters/limits/limit.h"\n#include "base/time.h"\n',
            "filters/limit.cc": '#include "filters/limits/limit.h"\n#include "base/http/message.h"\n',
            "proxy/request/router.cc": '#include "filters/chain.h"\n#include "config/settings/settings.h"\n',
            "cli/main.cc": '#include "proxy/request/router.h"\n#include "cli/demo/ledger/ledger.h"\n',
            "tests/proxy/router_test.cc": '#include "proxy/request/router.h"\n#include "tests/fake.h"\n',
        }))

    def test_each_upward_dependency_is_caught(self):
        for file, header in [
                ("base/units.cc", "base/uv/loop.h"),
                ("base/units.cc", "base/http/message.h"),
                ("base/units.cc", "config/settings/settings.h"),
                ("base/uv/loop.cc", "base/http/message.h"),
                ("base/uv/loop.cc", "config/settings/settings.h"),
                ("base/http/codec.cc", "filters/chain.h"),
                ("config/load.cc", "base/uv/loop.h"),
                ("config/load.cc", "proxy/request/router.h"),
                ("filters/limits/limit.cc", "filters/chain.h"),
                ("config/text/syntax.cc", "config/settings/settings.h"),
                ("config/rules/route.cc", "config/load.h"),
                ("proxy/request/call.cc", "proxy/layers/relay.h"),
                ("proxy/server/server.cc", "proxy/admin/admin.h"),
                ("proxy/alerts/alerts.cc", "proxy/pages/html_pages.h"),
                ("proxy/pages/html_pages.cc", "proxy/admin/admin.h"),
                ("filters/limit.cc", "proxy/request/router.h"),
                ("proxy/request/router.cc", "cli/main.h"),
                ("proxy/request/router.cc", "tests/fake.h"),
                ("cli/main.cc", "tests/fake.h"),
                ("cli/demo/ledger/ledger.cc", "proxy/request/router.h"),
        ]:
            with self.subTest(file=file, header=header):
                self.assertEqual([f"{file}:2: layer"], rules({file: f'\n#include "{header}"\n'}))

    def test_an_include_in_angle_brackets_or_from_beside_is_seen_too(self):
        self.assertEqual(["base/units.cc:1: layer"], rules({"base/units.cc": "#include <cli/keys.h>\n"}))
        self.assertEqual(["base/units.cc:1: layer"], rules({
            "base/units.cc": '#  include "uv/loop.h"\n', "base/uv/loop.h": "#pragma once\n"}))
        self.assertEqual(["base/units.cc:1: layer"], rules({"base/units.cc": '#include "../cli/keys.h"\n',
                                                           "cli/keys.h": ""}))

    def test_include_in_a_comment_is_ignored(self):
        self.assertEqual([],
                         rules({"base/units.cc": '// #include "proxy/a.h"\n/*\n#include "proxy/b.h"\n*/\n'}))

    def test_a_directory_without_a_row_is_named(self):
        self.assertEqual(["misc/new.cc:1: layer"], rules({"misc/new.cc": "int x;\n"}))
        self.assertEqual(["proxy/loose.cc:1: layer"], rules({"proxy/loose.cc": "int x;\n"}))

    def test_a_cycle_in_the_table_is_found(self):
        self.assertEqual({"a", "b", "c"}, set(layering.cycle_in({"a": ["b"], "b": ["c"], "c": ["a"]})))
        self.assertEqual([], layering.cycle_in({"a": ["a", "b"], "b": []}))


class Pure(unittest.TestCase):
    STATEMENT = "// This code is pure.\n"

    def test_a_pure_file_includes_base_and_pure_files(self):
        self.assertEqual([], rules({
            "proxy/health/a.h": self.STATEMENT,
            "proxy/health/a.cc": '#include "proxy/health/a.h"\n#include "base/time.h"\n' + self.STATEMENT}))

    def test_pure_file_that_includes_an_impure_one_is_caught(self):
        for header in ["base/uv/loop.h", "base/http/message.h", "config/load.h", "proxy/health/shell.h"]:
            with self.subTest(header):
                self.assertEqual(["proxy/health/a.cc:1: pure"], rules({
                    "proxy/health/shell.h": "namespace outrider::proxy {}\n",
                    "proxy/health/a.h": self.STATEMENT,
                    "proxy/health/a.cc": f'#include "{header}"\n'}))


class Uv(unittest.TestCase):
    def test_uv_outside_its_directory_is_caught(self):
        self.assertEqual(["proxy/server/a.cc:1: uv", "proxy/server/a.cc:2: uv"],
                         rules({"proxy/server/a.cc": "#include <uv.h>\nuv_loop_t* loop;\n"}))
        self.assertEqual(["tests/a_test.cc:1: uv"], rules({"tests/a_test.cc": "int x = UV_EOF;\n"}))

    def test_uv_in_its_directory_in_a_comment_or_in_a_string_is_clean(self):
        self.assertEqual([], rules({
            "base/uv/loop.cc": "uv_loop_t loop;\n",
            "proxy/server/a.cc": 'const char* s = "uv_run"; // uv_run\n'
            '/* uv_run */ auto r = R"x(uv_run)x";\nint my_uv_x;\n',
        }))


class Clock(unittest.TestCase):
    def test_every_way_to_read_a_clock_is_caught(self):
        for code in [
                "auto t = std::chrono::steady_clock::now();",
                "auto t = std::chrono::system_clock :: now();",
                "auto t = high_resolution_clock::now();",
                "using Clock = std::chrono::steady_clock;",
                "clock_gettime(CLOCK_MONOTONIC, &ts);",
                "gettimeofday(&tv, nullptr);",
                "auto t = time(nullptr);",
                "auto t = std::time( NULL );",
                "int n = 1'000 + f(2'000); auto t = time(nullptr); int m = 3'000;",
        ]:
            with self.subTest(code=code):
                self.assertEqual(["filters/retry/a.cc:2: clock"],
                                 rules({"filters/retry/a.cc": "\n" + code + "\n"}))

    def test_only_base_uv_tests_and_bench_may_read_a_clock(self):
        code = "auto t = std::chrono::steady_clock::now();\n"
        self.assertEqual([], rules({"base/uv/loop.cc": code, "tests/a_test.cc": code, "bench/load.cc": code}))
        self.assertEqual(["base/a.cc:1: clock", "cli/a.cc:1: clock"],
                         rules({"base/a.cc": code, "cli/a.cc": code}))

    def test_clock_lookalikes_pass(self):
        self.assertEqual(
            [], rules({"proxy/server/a.cc": "auto t = loop.now();\nauto u = x.time(0);\nint runtime(0);\n"}))


class Sleep(unittest.TestCase):
    def test_a_test_that_sleeps_is_caught(self):
        for code in ["std::this_thread::sleep_for(1ms);", "usleep(10);", "::sleep(1);",
                     "nanosleep(&ts, nullptr);"]:
            with self.subTest(code=code):
                self.assertEqual(["tests/a_test.cc:1: sleep"], rules({"tests/a_test.cc": code + "\n"}))


class Allowed(unittest.TestCase):
    def test_an_exception_covers_one_rule_of_one_file(self):
        allowed = {("cli/a.cc", "clock"): "shows the time to a person"}
        code = "auto t = time(nullptr);\n"
        self.assertEqual(["cli/b.cc:1: clock"], rules({"cli/a.cc": code, "cli/b.cc": code}, allowed=allowed))

    def test_unused_exception_is_reported(self):
        self.assertEqual(["cli/a.cc:1: allow"],
                         rules({"cli/a.cc": "\n"}, allowed={("cli/a.cc", "clock"): "once"}))


if __name__ == "__main__":
    unittest.main()
