"""Limits and measures the memory and the descriptors of a sidecar."""
import pathlib
import re
import resource
import subprocess

import pytest


MIB = 1 << 20


def memory_limit(directory, limit):
    """Returns a command prefix that makes a program see a cgroup memory limit of `limit` MiB, or skips the
    test. The kernel does not enforce the limit."""
    (directory / "cgroup").mkdir(exist_ok=True)
    (directory / "cgroup/memory.max").write_text(f"{limit * MIB}\n")
    prefix = ["unshare", "-m", "sh", "-c", 'mount --bind "$0" /sys/fs/cgroup && exec "$@"',
              str(directory / "cgroup")]
    if subprocess.run([*prefix, "true"], capture_output=True, check=False).returncode != 0:
        pytest.skip("this user cannot mount over /sys/fs/cgroup")
    return prefix


def peak_memory(sidecar):
    status = pathlib.Path(f"/proc/{sidecar.child.pid}/status").read_text()
    return int(re.search(r"VmHWM:\s*(\d+) kB", status)[1]) * 1024


def open_files(limit):
    """Returns a prefix that runs a program under this limit of open files."""
    return ["sh", "-c", f'ulimit -n {limit} && exec "$@"', "sh"]


def raise_open_files():
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
