"""Controls the clocks of a node that runs with libfaulty_clock.so (tests/faulty_clock).

The wall clock can jump, and the monotonic clock can run fast or slow. Both can skip time together.
"""
import mmap
import pathlib
import struct

from harness.built import BUILD
from harness.clock import preload

CONTROL = struct.Struct("<qqQq")


def library():
    return str(BUILD / "tests/faulty_clock/libfaulty_clock.so")


class FaultyClock:
    """The clocks of one node."""

    def __init__(self, beside):
        self.switches = pathlib.Path(beside) / "clock.control"
        self.switches.write_bytes(CONTROL.pack(0, 0, 0, 0))
        with open(self.switches, "r+b") as file:
            self.control = mmap.mmap(file.fileno(), CONTROL.size)

    def environment(self):
        return {"FAULTY_CLOCK_CONTROL": str(self.switches)}

    def preloaded(self):
        """Returns all variables that give a program this clock, including LD_PRELOAD."""
        return {"LD_PRELOAD": preload(library()), **self.environment()}

    def set_wall(self, seconds):
        """Sets the wall clock's offset from the machine's, with immediate effect."""
        struct.pack_into("<q", self.control, 0, round(seconds * 1e9))

    def set_skipped(self, seconds):
        """Puts all clocks this far ahead, with immediate effect. The value must never decrease."""
        struct.pack_into("<q", self.control, 24, round(seconds * 1e9))

    def wall(self):
        return CONTROL.unpack(self.control[:])[0] / 1e9

    def set_rate(self, error):
        """Sets the rate error (0.05 is 5 % fast). It takes effect at the node's next start."""
        struct.pack_into("<q", self.control, 8, round(error * 1e6))

    def wall_reads(self):
        return CONTROL.unpack(self.control[:])[2]

    def close(self):
        self.control.close()
