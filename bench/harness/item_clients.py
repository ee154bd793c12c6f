"""The clients of bench/batch. Each request has one numbered item, and each response is kept for a check.

The clients use plain sockets, because an HTTP library would use more CPU than the servers being measured.
"""

import contextlib
import select
import socket
import time

PATIENCE = 60  # seconds for one response


def parse(data):
    """Returns the status and body of a complete response, or None while bytes are missing."""
    head, found, body = data.partition(b"\r\n\r\n")
    if not found:
        return None
    status, head = int(head[9:12]), head.lower()
    if b"\ntransfer-encoding: chunked" in head:
        body = without_chunks(body)
        return None if body is None else (status, body)
    length = head.partition(b"\ncontent-length:")[2].partition(b"\r")[0]
    return (status, body) if len(body) >= int(length or 0) else None


def without_chunks(data):
    body = b""
    while True:
        line, found, data = data.partition(b"\r\n")
        if not found or len(data) < (size := int(line, 16)) + 2:
            return None
        if size == 0:
            return body
        body, data = body + data[:size], data[size + 2:]


class Client:
    """One persistent connection with one request in flight."""

    def __init__(self, server, port):
        self.server = server
        self.socket = socket.create_connection(("127.0.0.1", port), PATIENCE)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket.settimeout(None)
        self.head = (f"POST {server.target} HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\n"
                     f"Content-Type: {server.content_type}\r\nContent-Length: ").encode()
        self.number, self.received = None, b""

    def send(self, number):
        self.number, self.received = number, b""
        body = self.server.item(number)
        self.socket.sendall(b"%b%d\r\n\r\n%b" % (self.head, len(body), body))

    def receive(self):
        """Reads once. Returns the item's number, the status and the body when the response is complete."""
        data = self.socket.recv(65536)
        if not data:
            raise ConnectionError(f"the connection closed before the response to item {self.number}")
        self.received += data
        response = parse(self.received)
        return response and (self.number, *response)

    def close(self):
        self.socket.close()


def closed_loop(server, port, count, seconds):
    """Runs `count` clients for about `seconds`. Returns all responses, and the seconds until the last one."""
    with contextlib.ExitStack() as stack:
        poll = stack.enter_context(select.epoll())
        clients = [stack.enter_context(contextlib.closing(Client(server, port))) for _ in range(count)]
        by_descriptor = {client.socket.fileno(): client for client in clients}
        start = time.monotonic()
        for number, client in enumerate(clients):
            poll.register(client.socket, select.EPOLLIN)
            client.send(number)
        responses, sent = [], count
        while len(responses) < sent:
            events = poll.poll(PATIENCE)
            if not events:
                raise TimeoutError(f"no response from port {port} in {PATIENCE} s")
            goes_on = time.monotonic() < start + seconds
            for descriptor, _ in events:
                client = by_descriptor[descriptor]
                if response := client.receive():
                    responses.append(response)
                    if goes_on:
                        client.send(sent)
                        sent += 1
                    else:
                        poll.unregister(descriptor)
        return responses, time.monotonic() - start


def in_turns(server, ports, seconds):
    """Sends one request at a time, to each port in turn. Returns all responses, and each port's latencies."""
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(contextlib.closing(Client(server, port))) for port in ports]
        responses, latencies = [], {client: [] for client in clients}
        until = time.monotonic() + seconds
        while time.monotonic() < until:
            clients.reverse()
            for client in clients:
                client.socket.settimeout(PATIENCE)
                start = time.perf_counter()
                client.send(len(responses))
                while not (response := client.receive()):
                    pass
                latencies[client].append(time.perf_counter() - start)
                responses.append(response)
        return responses, list(latencies.values())
