"""Streaming and hanging gRPC calls."""
import queue
import threading

from harness.clock import DEADLINE
from harness.protocols.grpc_peers import result

STORE = '[store.keys]\nkind = "memory"\n'


class Hangs:
    """A server script that sends the messages `first`, and then waits for the event `go` before it sends its
    last message. It sets the event `ended` when the call has ended."""

    def __init__(self, *first):
        self.first, self.go, self.ended = first, threading.Event(), threading.Event()

    def __call__(self, requests, context):
        if context.add_callback(lambda: (self.ended.set(), self.go.set())):
            yield from self.first
            self.go.wait(DEADLINE)
            yield b"late"


class Talk:
    """A bidirectional stream to a server that echoes each message."""

    def __init__(self, through, timeout=30, method="/t.T/Talk"):
        self.said = queue.Queue()
        self.call = through.stream_stream(method)(iter(self.said.get, None), timeout=timeout)

    def say(self, message):
        self.said.put(message)
        assert next(self.call) == message

    def end(self):
        self.said.put(None)
        return result(self.call)
