"""Stores notes in a shared SQLite database, and checks the fencing token: python3 app.py PORT DIRECTORY"""
import http.server
import sqlite3
import sys


class App(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:  # health checks
        self.respond(200)

    def do_POST(self) -> None:
        token = int(self.headers.get("Outrider-Fencing-Token", 0))
        note = self.rfile.read(int(self.headers["Content-Length"]))
        with sqlite3.connect(sys.argv[2] + "/notes.db") as db:      # one transaction
            leads = db.execute("UPDATE leader SET token = ?1 WHERE token <= ?1 AND ?1 > 0",
                               (token,)).rowcount == 1
            if leads:
                db.execute("INSERT INTO notes VALUES (?)", (note,))
        self.respond(201 if leads else 503)              # 503: a newer leader has written

    def respond(self, status: int) -> None:
        self.send_response(status)
        if status == 503:
            self.send_header("Retry-After", "1")
        self.send_header("Content-Length", "0")
        self.end_headers()


with sqlite3.connect(sys.argv[2] + "/notes.db") as db:
    db.executescript("CREATE TABLE IF NOT EXISTS notes (note);"
                     "CREATE TABLE IF NOT EXISTS leader (id PRIMARY KEY, token);"
                     "INSERT OR IGNORE INTO leader VALUES (1, 0)")
http.server.ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), App).serve_forever()
