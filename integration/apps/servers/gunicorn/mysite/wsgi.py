"""The application of ../../README.md as a Django project in one file."""
import hashlib
import os
import time
from urllib.parse import parse_qsl, urlencode

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse, StreamingHttpResponse
from django.urls import re_path


def gate(script):
    while not os.path.exists(f"gate-{script['id']}"):
        time.sleep(0.005)


def pieces(script, body):
    if "gate" in script:
        yield b"first"
        gate(script)
        if "crash" in script:
            raise RuntimeError("the script asks for a crash")
    yield body


def serve(request):
    meta = request.META
    if request.path.startswith("/item/"):
        time.sleep(int(meta["QUERY_STRING"]) / 1000)
        return HttpResponse(request.path)
    script = dict(parse_qsl(meta["HTTP_X_SCRIPT"]))
    # Read the raw input, because Django itself cannot read a chunked body.
    body = b"" if "unread" in script else meta["wsgi.input"].read()
    seen = {"id": script["id"], "method": request.method, "target": meta["RAW_URI"],
            "version": meta["SERVER_PROTOCOL"], "client": meta["REMOTE_ADDR"],
            "body": hashlib.sha1(body).hexdigest(),
            "field": [f"{name}:{value}" for name, value in request.headers.items()]}
    with open("seen", "a") as file:
        file.write(urlencode(seen, doseq=True) + "\n")
    if "wait" in script:
        gate(script)
    size = int(script["size"])
    body = (b"0123456789" * (size // 10 + 1))[:size]
    if "stream" in script:
        response = StreamingHttpResponse(pieces(script, body))
    else:
        response = HttpResponse(body, headers={"Content-Length": size})
    response.status_code = int(script["status"])
    response["X-Release"] = "release-1"
    for line in script.get("fields", "").splitlines():
        name, _, value = line.partition(": ")
        response[name] = value
    if "pad" in script:
        response["X-Pad"] = "p" * int(script["pad"])
    return response


settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"], SECRET_KEY="test")
urlpatterns = [re_path("", serve)]
application = get_wsgi_application()
