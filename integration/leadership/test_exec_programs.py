"""Unchanged json-server and Node-RED under `outrider exec`: handovers, kills and freezes of sidecars.

OUTRIDER_CHANGES sets the number of leader changes for each program, 100 by default.
"""
import collections
import concurrent.futures
import contextlib
import itertools
import json
import os
import signal
import statistics
import threading

import pytest

from harness import clock, node_environment
from harness.leadership.wrapped import ColdGroup
from harness.sidecar import ask, wait_until
from harness.wire import ProtocolError, Truncated

pytestmark = [pytest.mark.nightly, pytest.mark.realtime]

CHANGES = int(os.environ.get("OUTRIDER_CHANGES", 100))
ORDERLY = ("transfer", "SIGTERM at the wrapper", "drain")
FAULTS = ("kill", "freeze")
NUMBERS = itertools.count()


def json_server(port, shared):
    modules = node_environment("json-server", "nightly")["NODE_PATH"]
    # json-server responds before it has saved. A large file makes that gap long enough to lose a write.
    (shared / "db.json").write_text(json.dumps({"notes": [], "padding": ["x" * 1_000_000]}))
    return ["node", f"{modules}/json-server/lib/cli/bin.js", "--quiet", "--host", "127.0.0.1", "--port", port,
            shared / "db.json"]


def node_red(port, shared):
    """The notes are in the flow's context, which Node-RED reads at its start and saves when it stops."""
    modules = node_environment("node-red", "nightly")["NODE_PATH"]
    code = """const notes = flow.get('notes') || []
              if (msg.req.method === 'POST') flow.set('notes', [...notes, msg.payload])
              else msg.payload = notes.slice(0, msg.req.query._limit)
              return msg"""
    nodes = [{"id": method, "type": "http in", "url": "/notes", "method": method, "wires": [["notes"]]}
             for method in ("get", "post")]
    nodes += [{"id": "notes", "type": "function", "func": code, "outputs": 1, "wires": [["out"]]},
              {"id": "out", "type": "http response"}]
    nodes = [{"id": "tab", "type": "tab"}, *({**node, "x": 0, "y": 0, "z": "tab"} for node in nodes)]
    (shared / "flows.json").write_text(json.dumps(nodes))
    settings = {"uiHost": "127.0.0.1", "httpAdminRoot": False, "flowFile": "flows.json",
                "credentialSecret": False, "contextStorage": {"default": {"module": "localfilesystem"}},
                "externalModules": {"palette": {"allowInstall": False}}}
    (shared / "settings.js").write_text(f"module.exports = {json.dumps(settings)}")
    return ["node", f"{modules}/node-red/red.js", "--userDir", shared, "--port", port]


def write(member, results, done):
    """Appends (number, succeeded, seconds) for each request."""
    while not done.is_set():
        number, began, status = next(NUMBERS), clock.now(), 0
        with contextlib.suppress(OSError, ProtocolError, Truncated), member.client(timeout=90) as client:
            status = ask(client, "/notes", fields=[("Content-Type", "application/json")], method="POST",
                         body=b'{"number": %d}' % number, last=True).status
        results.append((number, status in (200, 201), clock.now() - began))
        done.wait(0 if status else 0.05)


@contextlib.contextmanager
def writing(members):
    """Writes through these members before, during and after the block."""
    results, done = [], threading.Event()

    def wait_for_writes():
        count = len(results)
        wait_until(lambda: sum(ok for _, ok, _ in results[count:]) >= 10, 90, "ten more writes")

    with concurrent.futures.ThreadPoolExecutor(len(members)) as pool:
        writers = [pool.submit(write, member, results, done) for member in members]
        try:
            wait_for_writes()
            yield results
            wait_for_writes()
        finally:
            done.set()
        for writer in writers:
            writer.result()


def change(group, kind):
    """Moves leadership under load, and repairs the former leader. Returns the writers' results."""
    leader, started = group.leader(), len(group.numbers("tokens"))
    keeps_serving = kind in ("transfer", "SIGTERM at the wrapper")
    with writing([member for member in group.members if keeps_serving or member is not leader]) as results:
        {"transfer": lambda: group.transfer(leader), "SIGTERM at the wrapper": leader.wrapper.terminate,
         "drain": leader.terminate, "kill": leader.kill,
         "freeze": lambda: leader.signal(signal.SIGSTOP)}[kind]()
        wait_until(lambda: len(group.numbers("tokens")) > started, 60, "the next program")
        if kind == "freeze":
            leader.signal(signal.SIGCONT)
        for process in (leader, leader.wrapper):
            if not process.alive():
                process.start()
        group.leader(timeout=90)
    wait_until(lambda: leader.admin("/ready").status == 200, 30, "the former leader's readiness")
    return results


@pytest.mark.parametrize("program", [json_server, node_red])
def test_one_program_runs_at_a_time_and_planned_handover_loses_nothing(program, report):
    totals = {kinds: collections.Counter() for kinds in (ORDERLY, FAULTS)}
    pauses = {kinds: [] for kinds in totals}
    with ColdGroup(program, health="/notes?_limit=1") as group:
        for kind in itertools.islice(itertools.cycle(ORDERLY + FAULTS), CHANGES):
            results = change(group, kind)
            stored = {note["number"] for note in json.loads(group.leader().get("/notes").body)}
            kinds = ORDERLY if kind in ORDERLY else FAULTS
            totals[kinds].update(changes=1, writes=len(results), failed=sum(not ok for _, ok, _ in results),
                                 lost=sum(ok and number not in stored for number, ok, _ in results))
            pauses[kinds].append(max(seconds for _, _, seconds in results))
        report.append(f"{program.__name__}: {len(group.numbers('tokens'))} programs started, "
                      f"{len(group.numbers('overlaps'))} while another was alive")
        for kinds, total in totals.items():
            report.append(f"  {', '.join(kinds)}: {dict(total)}, "
                          f"median pause {statistics.median(pauses[kinds] or [0]):.1f} s")
    assert totals[ORDERLY]["failed"] == totals[ORDERLY]["lost"] == 0
