"""The application of ../README.md for ASGI."""
import asyncio
import hashlib
import os
from urllib.parse import parse_qsl, urlencode


async def gate(script):
    while not os.path.exists(f"gate-{script['id']}"):
        await asyncio.sleep(0.005)


def record(scope, script, body):
    seen = {"id": script["id"], "method": scope.get("method"), "version": scope.get("http_version"),
            "target": scope["raw_path"] + b"?" + scope["query_string"], "client": scope["client"][0],
            "body": hashlib.sha1(body).hexdigest(), "field": [b":".join(pair) for pair in scope["headers"]]}
    with open("seen", "a") as file:
        file.write(urlencode(seen, doseq=True) + "\n")


async def echo(receive, send):
    await receive()
    await send({"type": "websocket.accept"})
    while (message := await receive())["type"] == "websocket.receive":
        await send({"type": "websocket.send", "bytes": message["bytes"]})


async def item(scope, send):
    await asyncio.sleep(int(scope["query_string"]) / 1000)
    body = scope["path"].encode()
    length = (b"Content-Length", b"%d" % len(body))
    await send({"type": "http.response.start", "status": 200, "headers": [length]})
    await send({"type": "http.response.body", "body": body})


async def app(scope, receive, send):
    if scope["type"] == "lifespan":
        return
    if scope["path"].startswith("/item/"):
        return await item(scope, send)
    script = dict(parse_qsl(dict(scope["headers"])[b"x-script"].decode()))
    body, more = b"", scope["type"] == "http" and "unread" not in script
    while more:
        message = await receive()
        body, more = body + message.get("body", b""), message.get("more_body")
    record(scope, script, body)
    if scope["type"] == "websocket":
        return await echo(receive, send)
    if "wait" in script:
        await gate(script)
    size = int(script["size"])
    fields = [b"X-Release: release-1", *script.get("fields", "").encode().splitlines()]
    if "pad" in script:
        fields.append(b"X-Pad: " + b"p" * int(script["pad"]))
    if "stream" not in script:
        fields.append(b"Content-Length: %d" % size)
    await send({"type": "http.response.start", "status": int(script["status"]),
                "headers": [line.split(b": ", 1) for line in fields]})
    if "gate" in script:
        await send({"type": "http.response.body", "body": b"first", "more_body": True})
        await gate(script)
        if "crash" in script:
            raise RuntimeError("the script asks for a crash")
    await send({"type": "http.response.body", "body": (b"0123456789" * (size // 10 + 1))[:size]})
