"""An upstream that accepts pipelined requests, and the configuration of a sidecar in front of it."""
import asyncio
import collections
import contextlib
import re
import socket
import struct
import threading

from harness.clock import DEADLINE
from harness.sidecar import ask, cluster, request_bytes, route


class PipeliningUpstream:
    """Responds to GET /x with the body /x. Responses are sent in the order of the requests.

    Each response is sent `latency` seconds after its request arrived. With `in_turn`, the delay starts only
    after the previous response, like in a Go server, which handles a connection's requests one at a time.

    `hook(connection, target)` is called before each response. It may return bytes to send instead of the
    response, "reset" to reset the connection, or an event to wait for.
    """

    def __init__(self, hook=None, tls=None, latency=0.005, in_turn=False):
        self.in_turn = in_turn
        self.tls = tls
        self.latency = latency
        self.hook = hook or (lambda connection, target: None)
        self.waiting = {}  # per connection, the requests queued behind the current one
        self.connections = []  # lists of targets, in the order of arrival
        self.most = 0  # the most requests that waited on one connection at once
        self.responded = {}  # per connection, the number of responses
        self.shared = set()  # connections on which a request arrived before the previous one was served
        self.loop = asyncio.new_event_loop()
        self.thread = threading.Thread(target=self.loop.run_forever, daemon=True)

    def __enter__(self):
        self.thread.start()

        async def start():
            self.server = await asyncio.start_server(self.serve, "127.0.0.1", 0, ssl=self.tls)

        asyncio.run_coroutine_threadsafe(start(), self.loop).result(DEADLINE)
        self.port = self.server.sockets[0].getsockname()[1]
        return self

    def __exit__(self, *_):
        async def stop():
            self.server.close()
            for task in asyncio.all_tasks():
                if task is not asyncio.current_task():
                    task.cancel()

        asyncio.run_coroutine_threadsafe(stop(), self.loop).result(DEADLINE)
        self.loop.call_soon_threadsafe(self.loop.stop)
        self.thread.join(DEADLINE)

    async def serve(self, reader, writer):
        seen = []
        number = len(self.connections)
        self.connections.append(seen)
        queue = asyncio.Queue()
        responding = asyncio.ensure_future(self.respond(number, queue, writer))
        try:
            while True:
                head = await reader.readuntil(b"\r\n\r\n")
                target = head.split(b" ")[1].decode()
                method = head.split(b" ")[0].decode()
                length = [line for line in head.lower().split(b"\r\n") if line.startswith(b"content-length:")]
                if length:
                    await reader.readexactly(int(length[0].split(b":")[1]))
                seen.append((method, target))
                if len(seen) - self.responded.get(number, 0) >= 2:
                    self.shared.add(number)
                queue.put_nowait((self.loop.time() + self.latency, target))
                self.most = max(self.most, queue.qsize())
        except (asyncio.IncompleteReadError, ConnectionError, asyncio.CancelledError):
            pass
        finally:
            responding.cancel()
            with contextlib.suppress(Exception):
                writer.close()

    async def respond(self, number, queue, writer):
        while True:
            due, target = await queue.get()
            self.waiting[number] = queue.qsize()
            action = self.hook(number, target)
            if isinstance(action, threading.Event):
                await self.loop.run_in_executor(None, action.wait, 60)
            await asyncio.sleep(self.latency if self.in_turn else max(0.0, due - self.loop.time()))
            if action == "reset":
                sock = writer.get_extra_info("socket")
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                writer.transport.abort()
                return
            body = target.encode()
            self.responded[number] = self.responded.get(number, 0) + 1
            writer.write(action if isinstance(action, bytes) else
                         b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))

    def times_seen(self):
        return collections.Counter(target for seen in self.connections for _, target in list(seen))

    def deepest(self):
        return max((len(c) for c in self.connections), default=0)


async def serve_each_read(reader, writer, respond):
    """For each read from the socket, calls `respond` with the headers of all requests in that read. Sends the
    responses that `respond` returns."""
    with contextlib.closing(writer), contextlib.suppress(ConnectionError, asyncio.CancelledError):
        while data := await reader.read(65536):
            writer.write(b"".join(respond(data.split(b"\r\n\r\n")[:-1])))


def response_to(head, fields=b""):
    target = head.split(b" ")[1]
    return b"HTTP/1.1 200 OK\r\n%sContent-Length: %d\r\n\r\n%s" % (fields, len(target), target)


class DiscardingUpstream(PipeliningUpstream):
    """Serves only the first of the requests that arrive together, like the Ruby server Thin."""

    discards = True

    async def serve(self, reader, writer):
        if self.discards:
            await serve_each_read(reader, writer, lambda heads: [response_to(heads[0])])
        else:
            await super().serve(reader, writer)


class EchoingUpstream(PipeliningUpstream):
    """Echoes the id of each request, unless its target begins with /mute."""

    order = staticmethod(list)

    async def serve(self, reader, writer):
        def echo(head):
            found = re.search(rb"X-Request-Id: \S+", head)
            return response_to(head, found[0] + b"\r\n" if found and b" /mute" not in head else b"")

        def respond(heads):
            self.most = max(self.most, len(heads))
            return map(echo, self.order(heads))

        await serve_each_read(reader, writer, respond)


class ReorderingUpstream(EchoingUpstream):
    """Responds in reverse order to the requests that arrive together."""

    order = staticmethod(reversed)


@contextlib.contextmanager
def send_together(sidecar, first, second):
    """Yields a client that has sent two requests. A sidecar with one pipelined connection forwards both in a
    single write."""
    with sidecar.client() as client:
        # The sidecar handles a client's requests concurrently only after the client has read one response.
        ask(client, "/proof")
        client.send(request_bytes(first) + request_bytes(second))
        yield client


def prove(sidecar):
    """Sends three requests for /proof, which show the sidecar that its only pipelined connection works."""
    with send_together(sidecar, "/proof", "/proof") as client:
        assert [client.response().status for _ in range(2)] == [200, 200]


def pipelined(port, **keys):
    """Returns a configuration with pipelining. The long stall_timeout keeps a busy machine from causing a
    stall, and the tests of stalls override it. Most upstreams of the tests do not echo the request ID."""
    settings = {"stall_timeout": "1h", "trust_order": True, **keys}
    return route(cluster="app") + cluster("app", port, pipelining=settings)


def counted(sidecar, name):
    total = 0
    for line in sidecar.admin("/metrics").body.decode().splitlines():
        if line.startswith("outrider_" + name) and not line.startswith("#"):
            total += float(line.rsplit(" ", 1)[1])
    return total
