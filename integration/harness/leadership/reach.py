"""Makes the listener of a group's member unreachable."""
import contextlib
import subprocess


LEASE = 1.5


def rule(*words):
    return subprocess.run(["ip", "rule", *map(str, words)], capture_output=True, text=True, check=False)


@contextlib.contextmanager
def blocked(*selectors):
    """Drops the packets that match any of the selectors of `ip rule`, in the namespace of this thread."""
    for selector in selectors:
        assert rule("add", "pref", 1, *selector.split(), "prohibit").returncode == 0
    try:
        yield
    finally:
        for selector in selectors:
            assert rule("del", "pref", 1, *selector.split(), "prohibit").returncode == 0


def listener_of(sidecar):
    return f"ipproto tcp dport {sidecar.port}"
