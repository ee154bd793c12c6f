"""Follows docs/web-servers.md as it is written, with its own ports, in namespaces of the test.

Each section of that page gives the outrider command and two shell blocks, which start and restart
the server. Every other block begins with a comment that names a file, and is appended to that file.
"""
import concurrent.futures
import contextlib
import itertools
import re
import shutil
import subprocess
import threading

from apps.client import ADDRESS
from apps.real_servers import DOCS, PATH, Journal, install, replace_in_files
from harness import Process, accepts
from harness.built import PROGRAM
from harness.sidecar import ask, namespace_or_skip, wait_until
from harness.wire import RawClient

SERVERS = DOCS / "web-servers.md"
SIDECAR_PORT = 8080
UNTRUSTED = "192.0.2.9"
PATIENCE = 60
_numbers = itertools.count()


class Terminal(Process):
    """A shell that reads commands from a pipe. It is process 1 of a namespace, so its daemons end with it."""

    name = "terminal"

    def __init__(self, server=None):
        super().__init__()
        if server:
            install(server, self.directory)
        (self.directory / "bin").mkdir()
        (self.directory / "bin" / "outrider").symlink_to(PROGRAM)

    def start(self):
        # Python's bytecode cache misses an edit that keeps a file's size and happens within the same second.
        command = ["setpriv", "--pdeathsig", "KILL", "unshare", "--pid", "--kill-child", "--mount-proc",
                   "env", f"PATH={self.directory}/bin:{PATH}", "PYTHONDONTWRITEBYTECODE=1", "bash"]
        with open(self.log_path, "ab") as log:
            self.child = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=log, stderr=log, text=True,
                                          cwd=self.directory, process_group=0)
        return self

    def stop(self):
        self.child.communicate(timeout=PATIENCE)
        shutil.rmtree(self.directory, ignore_errors=True)

    def run(self, commands):
        """Runs the commands, and requires that each succeeds."""
        mark = f"finished {next(_numbers)}."
        self.child.stdin.write(f"set -e\n{{\n{commands}\n}} </dev/null\necho {mark}\n")
        self.child.stdin.flush()
        wait_until(lambda: mark in self.log(None) or not self.alive(), 2 * PATIENCE, commands)
        assert self.alive(), f"{commands}\nfailed:\n{self.log()}"


def configuration(page, name, replacements):
    """Returns the one TOML block about `name` on a page. Each text to replace must occur in it."""
    (text,) = re.findall(r"^```toml\n(.*?)^```", section(name, DOCS / f"{page}.md"), re.S | re.M)
    for old, new in replacements.items():
        assert old in text, f"the configuration for {name} has no {old}"
        text = text.replace(old, new)
    return text


def section(name, page=SERVERS):
    """Returns the sections of a page whose `##` headings contain `name`, with their subsections."""
    found = [text for text in page.read_text().split("\n## ")[1:]
             if name.lower() in text.partition("\n")[0].lower()]
    assert found, f"{page.name} has no heading with {name}"
    return "\n".join(found)


def read(name):
    """Returns a server's three commands, and its other blocks as (file, text)."""
    sidecar = re.search(r"Run `(.*?)`", section(name))[1]
    blocks = re.findall(r"^```(\w+)\n(.*?)^```$", section(name), re.M | re.S)
    return ([sidecar, *(text for language, text in blocks if language == "sh")],
            [(text.split()[1], text) for language, text in blocks if language != "sh"])


def request(method="GET", fields=(), path="/page", source=ADDRESS, **script):
    """Sends one request through the sidecar, and returns its id and its response."""
    request_id = script.setdefault("id", f"r{next(_numbers)}")
    text = "&".join(f"{key}={value}" for key, value in {"status": 200, "size": 10, **script}.items())
    with RawClient(SIDECAR_PORT, timeout=PATIENCE, source=source) as client:
        return request_id, ask(client, f"{path}?id={request_id}", "app.example:8080",
                               [("X-Script", text), *fields], method, b"x" if method == "POST" else None)


def releases(method, stop):
    """Sends requests until the new release has responded and `stop` is set. Every request must succeed."""
    seen = []
    while not (stop.is_set() and seen[-1:] == [b"release-2"]):
        _, response = request(method)
        assert response.status == 200, response
        seen.append(response.one("x-release"))
        stop.wait(0.02)
    return seen


def restart_under_load(name, terminal, journal, commands):
    # A POST that arrives just as the old process closes its port can fail, unless `outrider pause` holds it.
    # So send POSTs only if the guide uses that command.
    method = "POST" if "outrider pause" in commands else "GET"
    restarted = threading.Event()
    with concurrent.futures.ThreadPoolExecutor() as pool, contextlib.ExitStack() as at_end:
        at_end.callback(restarted.set)
        slow = None
        if name != "nginx":  # nginx has no application that could delay a response
            slow = pool.submit(request, "POST", id="slow", wait=1)
            at_end.callback(journal.open_gate, "slow")
            wait_until(lambda: journal.received("slow"), PATIENCE, "a request in flight")
            threading.Timer(0.5, journal.open_gate, ["slow"]).start()
        load = [pool.submit(releases, method, restarted) for _ in range(2)]
        replace_in_files(terminal.directory, name, "release-1", "release-2")
        try:
            terminal.run(commands)
            restarted.set()
            for client in load:
                client.result(PATIENCE)
        except BaseException:
            terminal.kill()  # ends the clients too
            raise
        assert not slow or slow.result()[1].status == 200


def follow(name, more=lambda journal: None):
    """Follows the guide. `more` tests further guarantees, before the restart."""
    (sidecar, start, restart), files = read(name)
    assert sidecar.startswith("outrider run --to ")
    server_port = int(re.search(r"--to \S+:(\d+)", sidecar)[1])
    namespace = namespace_or_skip()
    with contextlib.closing(namespace), namespace.entered(), Terminal(name) as terminal:
        journal = Journal(terminal.directory)
        for path, text in files:
            (terminal.directory / path).parent.mkdir(exist_ok=True)
            with open(terminal.directory / path, "a") as file:
                file.write(text)
        terminal.run(f"{sidecar} &\nsidecar=$!")
        terminal.run(start)
        wait_until(lambda: accepts(SIDECAR_PORT) and accepts(server_port), PATIENCE,
                   f"both ports; see {terminal.log_path}")

        subprocess.run(["ip", "address", "add", f"{UNTRUSTED}/32", "dev", "lo"], check=True)
        # An untrusted client cannot spoof its address, but a local proxy may report its client's address.
        for source, client in (UNTRUSTED, UNTRUSTED), (ADDRESS, "203.0.113.7"):
            request_id, response = request(fields=[("X-Forwarded-For", "203.0.113.7")], source=source)
            assert response.one("x-release") == b"release-1", response
            records = wait_until(lambda: journal.received(request_id), what="the application's record")
            assert records[0]["client"] == [client]

        more(journal)
        restart_under_load(name, terminal, journal, restart)
        terminal.run("kill -INT $sidecar; wait $sidecar")
