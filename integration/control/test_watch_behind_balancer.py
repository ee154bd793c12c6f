"""A watch behind a load balancer moves away from a failed node, even though the client's other connections
reach a healthy one."""
import contextlib
import socket
import threading

import pytest

from harness.built import PROGRAM
from harness.control.control_torture import RelayedControlPlane
from harness.control.service import Command, Relay
from harness.sidecar import wait_until

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("fault", ["cut off", "frozen"])
def test_a_watch_leaves_a_failed_node(fault):
    with contextlib.ExitStack() as stack:
        control_plane = RelayedControlPlane().start()
        stack.callback(control_plane.relay.close)
        stack.callback(control_plane.stop)
        good, bad = control_plane.leader(), control_plane.followers()[0]
        passing = threading.Event()
        passing.set()
        balancer = Relay("127.0.0.1", bad.port, passing)
        stack.callback(balancer.socket.shutdown, socket.SHUT_RDWR)

        # A watch that starts from a revision makes no initial read, so only its stream reaches the failed
        # node.
        watch = Command([PROGRAM, "ctl", "--endpoints", balancer.address, "watch", "key", "--revision", "1",
                         "--count", "2"]).start()
        stack.callback(watch.kill)
        good.put("key", "earlier")
        wait_until(lambda: "earlier" in watch.log())
        balancer.target = good.port
        if fault == "frozen":
            bad.pause()
            stack.callback(bad.resume)
        else:
            control_plane.relay.isolate(bad.node_name)
        good.put("key", "later")
        output = watch.ends(0, "later")
        assert fault == "frozen" or "no leader" in output
