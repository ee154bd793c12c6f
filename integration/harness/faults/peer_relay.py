"""Relays between the nodes of a control plane, so that a test can cut each direction separately.

The relays run in their own process, so that the tests' threads cannot delay an election. They need no
privileges. All nodes connect to the same relay for a given peer, so the relay reads the handshake to learn
which node is calling.

`hold` blocks the traffic from one node to another, like a network that drops packets. Data and connection
closes are delivered only after `heal`, as if TCP had retransmitted them. Handshakes get no reply. Unlike in a
real network, traffic in the opposite direction never stalls. `delay` applies to all traffic.

The process reads `hold FROM TO`, `delay MILLISECONDS` and `heal` on stdin. `heal` ends all holds and the
delay. The process replies `done` when the command is in force, and exits when stdin closes. `move NAME PORT`
gives a relay a new port.
"""
import json
import os
import selectors
import socket
import struct
import subprocess
import sys
from collections import deque

from harness import clock
from harness.clock import DEADLINE

BUFFER_MAX = 1 << 20


def varint(data, at):
    value = shift = 0
    while True:
        byte = data[at]
        at += 1
        value |= (byte & 0x7f) << shift
        shift += 7
        if byte < 0x80:
            return value, at


def fields(data):
    """Yields the number and value of each field. The protobuf message may hold only varints and strings."""
    at = 0
    while at < len(data):
        tag, at = varint(data, at)
        value, at = varint(data, at)
        if tag & 7 == 2:
            value, at = data[at:at + value], at + value
        yield tag >> 3, value


def caller(data):
    """Returns the name in a connection's handshake, or None if the handshake is incomplete.

    See control/node/environment/frame.h and node.proto.
    """
    if len(data) < 8 or len(data) < 8 + struct.unpack_from("<I", data)[0]:
        return None
    payload = bytes(data[8:8 + struct.unpack_from("<I", data)[0]])
    for number, value in fields(payload):
        if number == 1:  # Frame.hello
            return next((name.decode() for field, name in fields(value) if field == 4), "")
    return ""


class End:
    """One socket of a pair, with the bytes that were read from it and not yet forwarded."""

    def __init__(self, pair, sock):
        self.pair = pair
        self.sock = sock
        self.other = None
        self.data = bytearray()
        self.late = deque()  # delayed (due time, bytes)
        self.ended = False
        self.name = None  # the connected node's name
        self.delivered = False  # some bytes were forwarded
        self.interest = 0


class Relay:
    def __init__(self, targets):
        self.selector = selectors.DefaultSelector()
        self.held = set()
        self.delay = 0
        self.pairs = set()
        self.ports = {}
        self.input = bytearray()
        os.set_blocking(0, False)
        self.selector.register(0, selectors.EVENT_READ, self._command)
        self.targets = targets
        self.listeners = {}
        for name in targets:
            self._listen(name, 0)

    def _listen(self, name, port):
        if name in self.listeners:
            self.selector.unregister(self.listeners[name]).fileobj.close()
        listener = self.listeners[name] = socket.create_server(("127.0.0.1", port))
        listener.setblocking(False)
        self.ports[name] = listener.getsockname()[1]
        self.selector.register(listener, selectors.EVENT_READ,
                               lambda mask: self._accept(listener, name, self.targets[name]))

    def run(self):
        while True:
            for key, mask in self.selector.select(self._arrive()):
                key.data(mask)

    def _arrive(self):
        """Releases the delayed data that is due, and returns the seconds until the next is due."""
        now = clock.now()
        for pair in list(self.pairs):
            due = [end for end in pair if end.late and end.late[0][0] <= now]
            for end in due:
                while end.late and end.late[0][0] <= now:
                    end.data += end.late.popleft()[1]
            if due:
                self._settle(pair)
        times = [end.late[0][0] for pair in self.pairs for end in pair if end.late]
        return max(0, min(times) - now) if times else None

    def _command(self, _):
        text = os.read(0, 4096)
        if not text:
            sys.exit(0)
        self.input += text
        while b"\n" in self.input:
            line, _, self.input = self.input.partition(b"\n")
            words = line.decode().split()
            if words[0] == "hold":
                self.held.add((words[1], words[2]))
            elif words[0] == "move":
                self._listen(words[1], int(words[2]))
            elif words[0] == "delay":
                self.delay = int(words[1]) / 1000
            else:
                self.held.clear()
                self.delay = 0
                # Close the connections whose handshake is incomplete. A real partition would have lost their
                # packets, so they must not complete after it heals.
                for pair in [pair for pair in self.pairs if not all(end.delivered for end in pair)]:
                    self._close(pair)
            for pair in list(self.pairs):
                self._settle(pair)
            print("done", flush=True)

    def _accept(self, listener, name, port):
        try:
            near, _ = listener.accept()
        except OSError:
            return
        far = socket.socket()
        near.setblocking(False)
        far.setblocking(False)
        far.connect_ex(("127.0.0.1", port))
        pair = set()
        ends = End(pair, near), End(pair, far)
        pair = frozenset(ends)
        for end, other in (ends, ends[::-1]):
            end.pair, end.other = pair, other
            end.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        ends[1].name = name
        self.pairs.add(pair)
        self._settle(pair)

    def _blocked(self, end):
        """Returns whether the data read from this end must wait, because its direction is held or its sender
        has not been identified yet."""
        if end.other.name is None:
            return bool(self.held)  # the caller is still unknown
        return end.name is None or (end.name, end.other.name) in self.held

    def _settle(self, pair):
        """Closes a finished pair, or updates the events that its sockets wait for."""
        for end in pair:
            if end.name is None:
                end.name = caller(end.data)
        for end in pair:
            if end.ended and not self._blocked(end) and not end.data and not end.late:
                self._close(pair)
                return
        for end in pair:
            interest = 0
            hungry = not self._blocked(end) or end.name is None
            if hungry and not end.ended and len(end.data) < BUFFER_MAX:
                interest |= selectors.EVENT_READ
            if end.other.data and not self._blocked(end.other) and not end.ended:
                interest |= selectors.EVENT_WRITE
            if end.ended and not self._blocked(end.other):
                end.other.data.clear()  # the receiver has closed
                end.other.late.clear()
            self._wait(end, interest)

    def _wait(self, end, interest):
        if interest == end.interest:
            return
        if end.interest:
            self.selector.unregister(end.sock)
        if interest:
            self.selector.register(end.sock, interest, lambda mask: self._ready(end, mask))
        end.interest = interest

    def _ready(self, end, mask):
        if end.pair not in self.pairs:
            return
        try:
            if mask & selectors.EVENT_WRITE and end.other.data:
                sent = end.sock.send(end.other.data)
                del end.other.data[:sent]
                end.other.delivered = True
            if mask & selectors.EVENT_READ and end.interest & selectors.EVENT_READ:
                data = end.sock.recv(1 << 16)
                if self.delay or end.late:
                    end.late.append((clock.now() + self.delay, data))
                else:
                    end.data += data
                end.ended = end.ended or not data
        except BlockingIOError:
            pass
        except OSError:
            end.ended = True
        if end.ended and end.name is None:
            self._close(end.pair)
        else:
            self._settle(end.pair)

    def _close(self, pair):
        self.pairs.discard(pair)
        for end in pair:
            self._wait(end, 0)
            end.sock.close()


class PeerRelay:
    """The test's handle on the process. `targets` holds the nodes' ports, and `peers` the relays'
    addresses."""

    def __init__(self, targets):
        self.child = subprocess.Popen(
            ["setpriv", "--pdeathsig", "KILL", sys.executable, "-B", __file__, json.dumps(targets)],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, process_group=0)
        ports = json.loads(self.child.stdout.readline())
        self.peers = {name: f"127.0.0.1:{port}" for name, port in ports.items()}

    def _say(self, line):
        self.child.stdin.write(line + "\n")
        self.child.stdin.flush()
        assert self.child.stdout.readline() == "done\n", "the relay has ended"

    def hold(self, sender, receiver):
        self._say(f"hold {sender} {receiver}")

    def delay(self, milliseconds):
        self._say(f"delay {milliseconds}")

    def isolate(self, name):
        for other in self.peers:
            self.hold(name, other)
            self.hold(other, name)

    def move(self, name, port):
        self._say(f"move {name} {port}")
        self.peers = {**self.peers, name: f"127.0.0.1:{port}"}

    def heal(self):
        self._say("heal")

    def close(self):
        self.child.stdin.close()
        self.child.wait(DEADLINE)
        self.child.stdout.close()


def main():
    relay = Relay(json.loads(sys.argv[1]))
    print(json.dumps(relay.ports), flush=True)
    relay.run()


if __name__ == "__main__":
    main()
