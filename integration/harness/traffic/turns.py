"""Makes a process receive several inputs in the same iteration of its event loops."""
import contextlib
import os
import signal


@contextlib.contextmanager
def in_one_turn(process):
    """Freezes the process during the block. When the process resumes, it reads everything that was sent
    during the block at once, in the order in which it was sent."""
    process.signal(signal.SIGSTOP)
    os.waitid(os.P_PID, process.child.pid, os.WSTOPPED | os.WNOWAIT)
    try:
        yield
    finally:
        process.signal(signal.SIGCONT)
