"""Ledgers with shared storage, for tests of follower reads."""
import contextlib
import http.client
import json
import re
import subprocess

from harness import free_port
from harness.built import PROGRAM
from harness.clock import DEADLINE


class SharedLedger:
    def __init__(self, journal):
        self.journal, self.port = journal, free_port()
        self.start()

    def start(self):
        command = ["setpriv", "--pdeathsig", "KILL", PROGRAM, "ledger", "--quiet", "--listen",
                   f"127.0.0.1:{self.port}", "--initial", "1000000000", "--journal", self.journal, "--shared"]
        self.child = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True)
        assert self.port == int(re.search(r":(\d+)$", self.child.stdout.readline())[1])

    def control(self, **members):
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port,
                                                           timeout=DEADLINE)) as connection:
            connection.request("POST", "/control", json.dumps(members), {"Content-Type": "application/json"})
            assert connection.getresponse().status == 200

    def stop(self):
        self.child.kill()
        self.child.wait()
        self.child.stdout.close()


def by_itself(sidecar):
    """Returns how many reads this sidecar's own service has served as a follower."""
    found = re.search(rb'guarded_requests_total\{group="ledger",outcome="follower"\} (\d+)',
                      sidecar.admin("/metrics").body)
    return int(found[1])


def followers(group):
    leader = group.leader()
    return [sidecar for sidecar in group.sidecars if sidecar is not leader]
