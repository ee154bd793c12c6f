"""The WSGI application of bench/idempotency. Its handler waits for 5 ms, as if for a database."""
import time


def app(environ, start_response):
    environ["wsgi.input"].read()
    time.sleep(0.005)
    start_response("200 OK", [("Content-Length", "1024")])
    return [b"x" * 1024]
