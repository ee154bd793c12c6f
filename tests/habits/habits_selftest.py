"""Tests that habits.py finds each habit, and accepts code that only resembles one."""
import unittest

import habits


def messages(source):
    return [message for _, message in habits.findings(habits.parse(source))]


class Habits(unittest.TestCase):
    def test_a_boolean_in_an_aggregate_needs_a_name(self):
        self.assertEqual(messages('return {kReset, "a, b", {}, true};'), [habits.UNNAMED_BOOLEAN])
        self.assertEqual(messages("return {.kind = kReset, .may_have_executed = true};"), [])
        self.assertEqual(messages('json = {{"ready", true}}; bool done{false};'), [])
        self.assertEqual(messages("for (bool secure : {false, true}) run(secure);"), [])

    def test_a_condition_may_declare_but_not_assign(self):
        for condition in ("!std::exchange(late, true)", "++tries > 3", "(n = read()) > 0", "f(sum += 1)"):
            self.assertEqual(messages(f"if ({condition}) return;"), [habits.HIDDEN_ASSIGNMENT])
        self.assertEqual(messages("if (auto it = find([=] { ++calls; }); (it != end)) ++found;"), [])

    def test_a_search_does_not_count(self):
        self.assertEqual(messages("return std::ranges::count(all, one) == 0;"), [habits.COUNTING])
        self.assertEqual(messages("return std::ranges::count(all, one) == 2;"), [])

    def test_comments_and_texts_are_not_code(self):
        self.assertEqual(messages('// if (++a)\nf("if (++a)", R"x(" if (++a))x", 1\'000, \'"\');'), [])

    def test_a_finding_has_its_line(self):
        found = habits.findings(habits.parse("/* a\nb */\nwhile (n--) step();"))
        self.assertEqual(list(found), [(3, habits.HIDDEN_ASSIGNMENT)])


if __name__ == "__main__":
    unittest.main()
