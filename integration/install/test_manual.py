"""The manual page and the bash completion cover every command and option of the program."""
import functools
import pathlib
import re
import shlex
import shutil
import subprocess

import pytest

from harness.built import PROGRAM
from harness.sidecar import run

pytestmark = [pytest.mark.unsanitized, pytest.mark.slow]

ROOT = pathlib.Path(__file__).parents[2]


def output_of(*command, **options):
    return subprocess.run(command, capture_output=True, text=True, timeout=120, check=True, **options).stdout


@functools.cache
def help_of(command):
    return re.sub("(?m)^Commands .*:$", "Subcommands:", run(*command, "--help").stdout)


def commands_below(command):
    return re.findall(r"^  (\S+)", help_of(command).partition("\nSubcommands:")[2], re.MULTILINE)


def all_commands(command=()):
    yield command
    for name in commands_below(command):
        yield from all_commands((*command, name))


def options_of(command):
    return {name for names in re.findall(r"^ {1,8}(-\S+)", help_of(command), re.MULTILINE)
            for name in names.split(",")}


def completions(line):
    """Returns what Tab offers at the end of the line."""
    words = shlex.join([PROGRAM, *line.split(" ")])
    script = (f". {shlex.quote(str(ROOT / 'deploy/outrider.bash'))}; COMP_WORDS=({words}); "
              'COMP_CWORD=$((${#COMP_WORDS[@]} - 1)); '
              '_outrider "${COMP_WORDS[0]}" "${COMP_WORDS[-1]}" "${COMP_WORDS[-2]}"; echo "${COMPREPLY[@]}"')
    return set(output_of("bash", "-c", script).split())


@pytest.mark.needs("mandoc")
def test_the_manual_page_is_valid_and_has_each_command_with_its_options():
    if not shutil.which("mandoc"):
        pytest.skip("mandoc is not installed (scripts/setup ci)")
    page = output_of(ROOT / "scripts/lib/manual-page", PROGRAM)
    assert output_of("mandoc", "-Tlint", "-Wwarning", input=page) == ""
    text = re.sub(".\b", "", output_of("mandoc", "-Tutf8", "-Owidth=1000", input=page))
    assert "outrider " + run("--version").stdout.strip() in text
    assert all(option in text.partition("\nCOMMANDS")[0] for option in options_of(()))
    parts = re.split(r"^   (\S.*)\n", text, flags=re.MULTILINE)
    sections = {tuple(title.split()): " ".join(body.split()) for title, body in zip(parts[1::2], parts[2::2])}
    assert list(sections) == list(all_commands())[1:] and ("ctl", "rollout", "apply") in sections
    for command, section in sections.items():
        for line in help_of(command).partition("\nSubcommands:")[0].replace("…", "...").splitlines():
            if re.match(r" +-(?!h,)|  [a-z]| {8}", line):
                assert " ".join(line.split()) in section, (command, line)


def test_completion_offers_each_command_and_option():
    for command in all_commands():
        inherited = [command[:length] for length in range(1, len(command))]
        assert completions(" ".join([*command, ""])) == set(commands_below(command)), command
        options = options_of(command).union(*map(options_of, inherited))
        assert completions(" ".join([*command, "-"])) == options, command


@pytest.mark.parametrize("line, offered", [
    ("va", {"validate"}),
    ("keys resolve k --not", {"--not-executed"}),
    ("ctl --endpoints a,b --json kv c", {"create", "cas", "compact"}),
    ("ctl kv get key --endp", {"--endpoints"}),
    ("keys list --state ", {"unknown", "in_flight", "done"}),
    ("ctl --cacert ", set()),
    ("run -c ", set()),
    ("wait -- ls -", set()),
])
def test_completion_follows_the_line(line, offered):
    assert completions(line) == offered
