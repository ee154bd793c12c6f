"""Commits each payment once through a unique index in MariaDB. See docs/exactly-once.md for its table.

It listens on PORT, reads its database credentials from my.cnf, and calls the payment provider at CARDS_URL.
"""
import hashlib
import http.server
import json
import os
import urllib.error
import urllib.request

import pymysql


def charge(account: str, key: str, body: bytes) -> str:
    passed_on = hashlib.sha256(json.dumps([account, key]).encode()).hexdigest()
    call = urllib.request.Request(os.environ["CARDS_URL"], body, {"Idempotency-Key": passed_on})
    with urllib.request.urlopen(call, timeout=30) as response:
        return response.read().decode()


def pay(account: str, key: str, body: bytes) -> tuple[int, dict[str, object]]:
    request = hashlib.sha256(body).digest()
    with pymysql.connect(read_default_file="my.cnf") as db, db.cursor() as cursor:
        cursor.execute("INSERT INTO payments (account, client_key, request) VALUES (%s, %s, %s) "
                       "ON DUPLICATE KEY UPDATE id = id", [account, key, request])
        cursor.execute("SELECT id, request, charge FROM payments WHERE account = %s AND client_key = %s "
                       "FOR UPDATE", [account, key])
        number, first_request, charged = cursor.fetchone()
        if first_request != request:
            return 422, {"error": "this key belongs to another request"}
        if charged is None:
            charged = charge(account, key, body)
            cursor.execute("UPDATE payments SET charge = %s WHERE id = %s", [charged, number])
        db.commit()
        return 201, {"id": number, "charge": charged}


class Payments(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        try:
            status, result = pay(self.headers["X-Account"], self.headers["Idempotency-Key"], body)
        except urllib.error.HTTPError as error:
            status, result = 402 if error.code == 402 else 500, {"error": "the charge failed"}
        except (pymysql.Error, OSError) as error:
            self.log_error("%s", error)
            status, result = 500, {"error": "try again"}
        body = json.dumps(result).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Payments).serve_forever()
