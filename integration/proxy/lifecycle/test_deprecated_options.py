"""The options of 0.9 keep working with one warning, and the help shows only their replacements."""
import re

import pytest

from harness.built import SOURCE
from harness.sidecar import run

RUN = "run --to 3000 --service shop --keys postgres://db/shop --print-config"
INJECT = "inject -f - --keys-secret keys"
MANIFEST = (SOURCE / "integration/kubernetes/deployment.yaml").read_text()


@pytest.mark.parametrize("command, old, new", [
    (RUN, "--key-window 7d", "--key-ttl 7d"),
    (RUN, "--key-window=7d", "--key-ttl=7d"),
    (RUN, "--fence /a /b --fence=/c", "--exactly-once /a /b /c"),
    (RUN, "--fence", "--exactly-once true"),
    (RUN, "--fence --hold 1s", "--exactly-once true --hold 1s"),
    (RUN, "--fence=false", "--exactly-once false"),
    (INJECT, "--fence /pay", "--exactly-once /pay"),
    (INJECT, "--fence", "--exactly-once true"),
    (INJECT, "--config mine", "--config-map mine")])
def test_an_old_option_means_the_same_as_its_replacement(command, old, new):
    before, after = (run(*command.split(), *options.split(), input=MANIFEST) for options in (old, new))
    assert (before.returncode, after.returncode) == (0, 0), before.stderr
    old_name, new_name = (re.match(r"[\w-]+", options)[0] for options in (old, new))
    assert before.stdout == after.stdout
    assert before.stderr == f"outrider: warning: {old_name} is deprecated; use {new_name}\n" + after.stderr
    assert old_name not in run(command.split()[0], "--help").stdout.split()


def test_watch_sets_the_canary_duration():
    result = run("ctl", "rollout", "apply", __file__, "--service", "shop", "--watch", "soon")
    assert "--watch is deprecated; use --canary-duration" in result.stderr
    assert result.returncode == 2 and "--canary-duration: " in result.stderr


@pytest.mark.parametrize("arguments", [f"{RUN} -- app --fence", "validate --config missing.toml"])
def test_options_of_other_commands_are_left_alone(arguments):
    assert "deprecated" not in run(*arguments.split()).stderr


@pytest.mark.parametrize("rest", ["", "--hold 1s"])
def test_exactly_once_requires_a_value(rest):
    result = run(*RUN.split(), "--exactly-once", *rest.split())
    assert result.returncode == 2 and "specify a path such as /pay, or true for all paths" in result.stderr
