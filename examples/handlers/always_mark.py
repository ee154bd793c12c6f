"""Always calls outrider.mark(), so a request that bypasses the sidecar commits nothing.

Set PORT and DATABASE_URL. See docs/exactly-once.md for its table.
"""
import contextlib
import http.server
import json
import os

import psycopg2


def book(claim: str | None, amount: int) -> dict[str, object]:
    with contextlib.closing(psycopg2.connect(os.environ["DATABASE_URL"])) as db:
        with db, db.cursor() as cursor:  # one transaction
            cursor.execute("INSERT INTO payments (amount) VALUES (%s) RETURNING id", [amount])
            receipt = {"id": cursor.fetchone()[0]}
            cursor.execute("SELECT outrider.mark(%s, 201, %s)", [claim, json.dumps(receipt)])
            return receipt


class Payments(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        payment = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        try:
            status, result = 201, book(self.headers["Outrider-Claim"], payment["amount"])
        except psycopg2.Error as error:
            self.log_error("%s", error)
            status, result = 500, {"error": "try again"}
        body = json.dumps(result).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Payments).serve_forever()
