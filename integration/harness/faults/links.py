"""A lossy network for a control plane: each node has its own network namespace, and one switch connects them.

Unlike peer_relay.py, it drops packets silently: connections do not close, TCP backs off, ARP fails, and
interfaces go down. The switch is a process that forwards frames between TAP devices, because some machines
lack tc netem.

The network needs no privileges, only a user namespace. enter() creates that namespace, and restarts the
program inside it. Most containers and some hardened kernels forbid user namespaces. In that case, enter()
raises Unavailable with the reason.

The switch reads these commands on stdin and replies `done`: `cut FROM TO`, `loss SHARE`, `delay SECONDS`,
`heal`. Port 0 belongs to the clients and gets no loss or delay. The switch exits when stdin closes.
"""
import ctypes
import fcntl
import heapq
import json
import os
import random
import selectors
import struct
import subprocess
import sys
import time

INSIDE = "OUTRIDER_LINKS"  # set inside the namespace
CLONE_NEWNET = 0x40000000
TUNSETIFF = 0x400454CA
IFF_TAP, IFF_NO_PI = 0x0002, 0x1000
DEVICE = "eth0"


class Unavailable(Exception):
    """This machine cannot create the namespaces. The message gives the reason."""


def own_namespace():
    return ["unshare", "--user", "--map-root-user", "--net", "--"]


def check_available():
    """Raises Unavailable unless a child process can create a Port."""
    probe = [*own_namespace(), sys.executable, "-B", "-c", "import links; links.Port(1).close()"]
    try:
        done = subprocess.run(probe, capture_output=True, text=True, timeout=20,
                              cwd=os.path.dirname(os.path.abspath(__file__)))
    except OSError as error:
        raise Unavailable(f"no network namespaces: {error}") from None
    if done.returncode != 0:
        raise Unavailable(f"no network namespaces: {(done.stderr.strip().splitlines() or ['?'])[-1]}")


def enter():
    """Restarts this program in a new network namespace. Returns only inside that namespace."""
    if INSIDE in os.environ:
        return
    check_available()
    sys.stdout.flush()
    os.environ[INSIDE] = "1"
    os.execvp("unshare", [*own_namespace(), sys.executable, "-B", *sys.argv])


def libc_call(name, *arguments):
    libc = ctypes.CDLL(None, use_errno=True)
    if getattr(libc, name)(*arguments) != 0:
        error = ctypes.get_errno()
        raise OSError(error, f"{name}: {os.strerror(error)}")


def address(number):
    return f"10.77.0.{number + 1}"


def hardware_address(number):
    return f"02:00:00:00:00:{number:02x}"


class Port:
    """A namespace with one interface, whose other end is `tap`. Port 0 is the program's own namespace.

    Create all ports before any thread starts.
    """

    def __init__(self, number):
        self.number = number
        home = os.open("/proc/self/ns/net", os.O_RDONLY | os.O_CLOEXEC)
        try:
            if number != 0:
                libc_call("unshare", CLONE_NEWNET)
            self.namespace = os.open("/proc/self/ns/net", os.O_RDONLY | os.O_CLOEXEC)
            self.tap = os.open("/dev/net/tun", os.O_RDWR | os.O_CLOEXEC | os.O_NONBLOCK)
            fcntl.ioctl(self.tap, TUNSETIFF, struct.pack("16sH22x", DEVICE.encode(), IFF_TAP | IFF_NO_PI))
            for words in (["set", "lo", "up"], ["set", DEVICE, "address", hardware_address(number)],
                          ["set", DEVICE, "up"]):
                subprocess.run(["ip", "link", *words], check=True)
            subprocess.run(["ip", "address", "add", f"{address(number)}/24", "dev", DEVICE], check=True)
        finally:
            libc_call("setns", home, CLONE_NEWNET)
            os.close(home)

    def prefix(self):
        """Returns the command prefix that runs a program in this namespace."""
        return ["nsenter", f"--net=/proc/{os.getpid()}/fd/{self.namespace}", "--"]

    def know(self, ports):
        """Adds static ARP entries, which last until the interface goes down.

        The kernel keeps at most 1,024 dynamically learned entries for all namespaces together. 32 machines
        that all talk to each other would reach that limit.
        """
        lines = "".join(f"neigh replace {address(port.number)} lladdr {hardware_address(port.number)} dev "
                        f"{DEVICE}\n" for port in ports)
        subprocess.run([*self.prefix(), "ip", "-batch", "-"], input=lines, text=True, check=True)

    def set_up(self, up):
        subprocess.run([*self.prefix(), "ip", "link", "set", DEVICE, "up" if up else "down"], check=True)

    def close(self):
        os.close(self.tap)
        os.close(self.namespace)


class Switch:
    """The switch process. Its ports have the numbers of Port."""

    def __init__(self, taps, seed):
        self.taps = taps
        self.rng = random.Random(seed)
        self.cut = set()
        self.loss = 0.0
        self.delay = 0.0
        self.late = []  # (when, order, port, frame)
        self.order = 0
        self.input = bytearray()
        self.selector = selectors.DefaultSelector()
        os.set_blocking(0, False)
        self.selector.register(0, selectors.EVENT_READ, None)
        for number, tap in enumerate(taps):
            self.selector.register(tap, selectors.EVENT_READ, number)

    def run(self):
        while True:
            timeout = max(0.0, self.late[0][0] - time.monotonic()) if self.late else None
            for key, _ in self.selector.select(timeout):
                if key.data is None:
                    self._command()
                else:
                    self._read(key.data)
            while self.late and self.late[0][0] <= time.monotonic():
                _, _, port, frame = heapq.heappop(self.late)
                self._write(port, frame)

    def _command(self):
        text = os.read(0, 4096)
        if not text:
            sys.exit(0)
        self.input += text
        while b"\n" in self.input:
            line, _, self.input = self.input.partition(b"\n")
            what, *rest = line.decode().split()
            if what == "cut":
                self.cut.add((int(rest[0]), int(rest[1])))
            elif what == "loss":
                self.loss = float(rest[0])
            elif what == "delay":
                self.delay = float(rest[0])
            else:
                self.cut.clear()
                self.loss = self.delay = 0.0
            print("done", flush=True)

    def _read(self, source):
        for _ in range(64):  # bounded, so that one port cannot starve the others
            try:
                frame = os.read(self.taps[source], 1 << 16)
            except BlockingIOError:
                return
            except OSError:  # the interface is down
                return
            if frame[0] & 1:
                targets = [port for port in range(len(self.taps)) if port != source]
            else:
                targets = [frame[5]] if frame[5] < len(self.taps) else []
            for target in targets:
                self._forward(source, target, frame)

    def _forward(self, source, target, frame):
        between_nodes = source != 0 and target != 0
        if (source, target) in self.cut or (between_nodes and self.rng.random() < self.loss):
            return
        if between_nodes and self.delay:
            # Frames stay in order, as on a cable.
            self.order += 1
            heapq.heappush(self.late, (time.monotonic() + self.delay, self.order, target, frame))
        else:
            self._write(target, frame)

    def _write(self, port, frame):
        try:
            os.write(self.taps[port], frame)
        except OSError:  # the device is full or down, so the frame is dropped
            pass


class Network:
    """The test's handle on the namespaces and the switch. Nodes are numbered from 1."""

    def __init__(self, nodes, seed=0):
        assert INSIDE in os.environ, "enter() first"
        self.ports = [Port(number) for number in range(nodes + 1)]
        taps = [port.tap for port in self.ports]
        self.child = subprocess.Popen(
            ["setpriv", "--pdeathsig", "KILL", sys.executable, "-B", __file__, json.dumps([taps, seed])],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, pass_fds=taps, process_group=0)

    def _say(self, line):
        self.child.stdin.write(line + "\n")
        self.child.stdin.flush()
        assert self.child.stdout.readline() == "done\n", "the switch has ended"

    def cut(self, sender, receiver):
        """Drops all packets from one port number to another. Port 0 belongs to the clients."""
        self._say(f"cut {sender} {receiver}")

    def degrade(self, loss, delay):
        """Sets the loss and delay of all traffic between nodes."""
        self._say(f"loss {loss}")
        self._say(f"delay {delay}")

    def heal(self):
        self._say("heal")

    def close(self):
        self.child.stdin.close()
        self.child.wait(10)
        self.child.stdout.close()
        for port in self.ports:
            port.close()


if __name__ == "__main__":
    Switch(*json.loads(sys.argv[1])).run()
