"""A server that responds to GET /N after N milliseconds."""
import asyncio


async def app(scope, _, send):
    await asyncio.sleep(int(scope["path"][1:]) / 1000)
    await send({"type": "http.response.start", "status": 200, "headers": [(b"content-length", b"2")]})
    await send({"type": "http.response.body", "body": b"ok"})
