"""Reads peers.conf, fills in the templates in peers/, and starts the peers (the proxies being compared)."""

import os
import pathlib
import re
import shlex
import shutil
import sys
import urllib.request
from dataclasses import dataclass

from harness.processes import Child, free_port, wait_for_port

BENCH = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
TIERS = ("core", "features", "large", "named")
INSTALL = {"haproxy": "apt-get install haproxy", "nginx": "apt-get install nginx",
           "outrider": "scripts/build release bench"}


class ConfigError(Exception):
    """peers.conf, or a template it names, cannot be used."""


@dataclass
class Peer:
    name: str
    port: int
    tier: str
    argv: list
    log: str  # path for its output
    admin_port: int = 0

    @property
    def is_baseline(self):
        """Returns whether this peer is a baseline instead of a real proxy. Only a baseline's speed is of
        interest."""
        return self.name in ("direct", "copier")

    def missing(self):
        """Returns what is missing and how to install it, or an empty string."""
        if shutil.which(self.argv[0]):
            return ""
        program = os.path.basename(self.argv[0])
        return f"{program} is missing ({INSTALL.get(program, 'not in PATH')})"

    def pipeline_counts(self):
        """Returns the counts of all attempts and of pipelined ones, or None without pipelining."""
        if not self.pipelined:
            return None
        reply = urllib.request.urlopen(f"http://127.0.0.1:{self.admin_port}/metrics",
                                       timeout=20).read().decode()
        names = ("outrider_upstream_attempts_total", "outrider_pipeline_requests_total")
        return [sum(float(line.rsplit(" ", 1)[1])
                    for line in reply.splitlines() if line.startswith(name + "{")) for name in names]

    @property
    def pipelined(self):
        return self.name.startswith("outrider-pipelined")

    def start(self, core, prefix=(), timeout=15.0):
        """Starts the peer and waits until it accepts. Returns a Child, or None (see self.log)."""
        child = Child([*prefix, *self.argv], core, log=self.log)
        if wait_for_port(self.port, child, timeout):
            return child
        child.stop()
        return None


def substitute(text, values):
    for key, value in values.items():
        text = text.replace("{" + key + "}", str(value))
    return text


def fill(template, values):
    """Returns the template from peers/ with `values` filled in. For a peer named *-default, lines marked "#
    tuned" are omitted."""
    default = values.get("NAME", "").endswith("-default")
    with open(os.path.join(BENCH, "peers", template)) as lines:
        return substitute("".join(line for line in lines if not (default and "# tuned" in line)), values)


def load_peers(run, build, backend_port, taken):
    """Returns all peers in peers.conf, in order, and writes their config files to the directory `run`."""
    peers = []
    path = os.path.join(BENCH, "peers.conf")
    with open(path) as lines:
        for number, line in enumerate(lines, 1):
            if not line.strip() or line.startswith("#"):
                continue
            columns = [column.strip() for column in line.split("|", 3)]
            if len(columns) != 4 or columns[2] not in TIERS:
                raise ConfigError(f"{path}:{number}: want: name | port | {'/'.join(TIERS)} | command")
            peers.append(make_peer(columns, run, build, backend_port, taken))
    return peers


def make_peer(columns, run, build, backend_port, taken):
    name, port, tier, command = columns
    port = free_port(taken) if port == "auto" else int(port)
    values = {"PORT": port, "BACKEND": backend_port, "ADMIN": free_port(taken), "RUN": run,
              "BUILD": build, "NAME": name}

    def config(match):
        target = os.path.join(run, f"{name}.{match[1]}")
        try:
            with open(target, "w") as filled:
                filled.write(fill(match[1], values))
        except FileNotFoundError:
            raise ConfigError(f"peers.conf: {name}: there is no peers/{match[1]}") from None
        return target

    command = re.sub(r"\{CONFIG:([^}]+)\}", config, command)
    return Peer(name, port, tier, shlex.split(substitute(command, values)), os.path.join(run, f"{name}.log"),
                values["ADMIN"])


def start(stack, name, port, argv, run, core):
    """Starts a program that ends with `stack`. The bench exits if the program does not listen."""
    peer = Peer(name, port, "core", [str(word) for word in argv], str(run / f"{name}.log"))
    child = None if peer.missing() else peer.start(core)
    if not child:
        sys.exit(f"{name}: {peer.missing() or pathlib.Path(peer.log).read_text()[-500:]}")
    stack.callback(child.stop)
    return child
