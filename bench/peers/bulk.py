"""The bulk endpoint of bench/features: bulk.py PORT

The path names a batch format, and the response has one result for each order in the body. A request for
/drop gets no response, which leaves its outcome unknown. A POST to /orders stores the order's id, which a
GET of /orders/ID then finds.
"""
import http.server
import json
import re
import sys

ORDERS: set[str] = set()


def results(path: str, body: bytes) -> bytes:
    if path == "/orders":
        order = json.loads(body)["id"]
        ORDERS.add(order)
        return json.dumps({"id": order}).encode()
    each = [b'{"stored":true}'] * body.count(b'"order":')
    if path == "/json-rpc":
        each = [b'{"jsonrpc":"2.0","id":%s,"result":true}' % found
                for found in re.findall(rb'"id": *(\w+|".*?")', body)]
        if body.startswith(b"{"):
            return each[0]
    array = b"[%s]" % b",".join(each)
    return {"/json-array": array, "/json-rpc": array, "/json-field": b'{"results":%s}' % array,
            "/ndjson": b"\n".join(each) + b"\n"}.get(path, b"")


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        body = results(self.path, self.rfile.read(int(self.headers["Content-Length"])))
        if self.path == "/drop":
            self.close_connection = True
            return
        self.reply(200, body)

    def do_GET(self) -> None:
        order = self.path.removeprefix("/orders/")
        self.reply(200 if order in ORDERS else 404, json.dumps({"id": order}).encode())

    def reply(self, status: int, body: bytes) -> None:
        self.wfile.write(b"HTTP/1.1 %d -\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s"
                         % (status, len(body), body))


if __name__ == "__main__":
    http.server.ThreadingHTTPServer.request_queue_size = 128
    http.server.ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
