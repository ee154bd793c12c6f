"""Rolling restarts of a control plane and the sidecars that use it for leader election, under write load."""
import concurrent.futures
import contextlib
import itertools
import os
import signal
import subprocess
import threading

from harness import toml_table
from harness.built import PROGRAM
from harness.clock import DEADLINE
from harness.leadership.ledger_group import Group, Writers, settle
from harness.sidecar import wait_until


class RollingRestarts:
    """A context manager that keeps sending writes, both through every sidecar and with `outrider ctl`. On
    exit, it asserts that no write failed.

    `control` holds the sidecars' [control] settings, which must include one secret. `program` is the binary
    that the nodes, the sidecars and `ctl` start with.
    """

    def __init__(self, control_plane, control, program=PROGRAM, lease=10):
        self.control_plane, self.control = control_plane, control
        self.group = Group(lease=lease, hold="30s", control_plane=control_plane)
        self.tables = ""
        for sidecar in self.group.sidecars:
            sidecar.base = sidecar.body
            self._configure(sidecar)
        for process in *control_plane.nodes, *self.group.sidecars:
            process.program = program
        self.ctl = program, control["secret"], []
        self.puts, self.stopping = [], threading.Event()

    def __enter__(self):
        with contextlib.ExitStack() as stack:
            stack.callback(self.control_plane.stop)
            self.control_plane.start()
            settle(stack.enter_context(self.group))
            self.writers = stack.enter_context(Writers(self.group, pause=0.02))
            self.putting = stack.enter_context(concurrent.futures.ThreadPoolExecutor(1)).submit(self._put)
            stack.callback(self.stopping.set)
            self._await_writes()
            self.stack = stack.pop_all()
        return self

    def __exit__(self, *failure):
        self.stack.__exit__(*failure)
        if failure[1]:
            return
        self.putting.result()
        print(f"{len(self.writers.responses)} writes through sidecars, {len(self.puts)} with ctl")
        assert not [done for done in self.puts if done.returncode != 0]
        assert not self.writers.refused()
        self.group.assert_writes_once_in_order(self.writers.acknowledged())

    def restart_nodes(self, program=PROGRAM, **settings):
        peers = len(self.control_plane.nodes) - 1
        for node in self.control_plane.nodes:
            node.stop_keeping_data()
            node.program = program
            node.settings.update(settings)
            node.start()
            wait_until(lambda: all(one.metric("outrider_control_peers_connected") == peers
                                   for one in self.control_plane.nodes), what="connections between all nodes")
            self._await_writes()

    def restart_sidecars(self, program=PROGRAM, tables="", **control):
        """Adds `control` to each sidecar's [control], and appends the TOML text `tables` to its file."""
        self.control, self.tables = {**self.control, **control}, tables
        for sidecar in self.group.sidecars:
            sidecar.signal(signal.SIGTERM)
            assert sidecar.wait() == 0
            sidecar.program = program
            self._configure(sidecar)
            self.group.start(sidecar)
            settle(self.group)
            self._await_writes()

    def reload_nodes(self, **settings):
        for node in self.control_plane.nodes:
            assert "refused" not in node.reload(**settings)
            self._await_writes()

    def reload_sidecars(self, **control):
        self.control = {**self.control, **control}
        for sidecar in self.group.sidecars:
            self._configure(sidecar)
            status, result = sidecar.reload()
            assert (status, result["messages"]) == (200, [])
            self._await_writes()

    def switch_ctl(self, secret, *options):
        """Makes later `ctl` commands use the binary under test with this secret and these options."""
        self.ctl = PROGRAM, secret, options
        self._await_writes()

    def _configure(self, sidecar):
        header = toml_table("[control]", self.control).removesuffix("\n")
        sidecar.body = sidecar.base.replace("[control]\n", header) + self.tables

    def _put(self):
        for number in itertools.takewhile(lambda _: not self.stopping.wait(0.05), itertools.count()):
            program, secret, options = self.ctl
            self.puts.append(subprocess.run(
                [program, "ctl", "--endpoints", self.control_plane.endpoints, "--timeout", "30s", *options,
                 "kv", "put", "counter", str(number)],
                env={**os.environ, "OUTRIDER_CONTROL_SECRET": secret}, capture_output=True, text=True,
                timeout=DEADLINE))

    def _await_writes(self):
        writes, puts = len(self.writers.responses), len(self.puts)
        wait_until(lambda: len(self.writers.responses) > writes + 10 and len(self.puts) > puts + 1
                   or self.putting.done(), what="more writes")
