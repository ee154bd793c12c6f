"""A program for `outrider exec` that keeps notes in a file."""
import sys


# Like most single-instance programs, this one reads its data only at startup, and saves it only on SIGTERM.
NOTES = """
import http.server, os, pathlib, signal, sys, time
shared = pathlib.Path(sys.argv[2])
notes = (shared / "notes").read_bytes() if (shared / "notes").exists() else b""
class App(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Length", len(notes))
        self.end_headers()
        self.wfile.write(notes)
    def do_POST(self):
        global notes
        note = self.rfile.read(int(self.headers["Content-Length"]))
        assert self.headers["Outrider-Fencing-Token"] == os.environ["OUTRIDER_FENCING_TOKEN"]
        if note == b"slow":
            (shared / "busy").touch()
            time.sleep(1.5)
        notes += note + b" "
        self.do_GET()
def save(*_):
    time.sleep(2.5 if b"slow" in notes and not (shared / "notes").exists() else 0)  # longer than the lease
    (shared / "notes").write_bytes(notes)
    os._exit(0)
signal.signal(signal.SIGTERM, save)
http.server.ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), App).serve_forever()
"""


def notes(port, shared):
    return [sys.executable, "-c", NOTES, port, shared]
