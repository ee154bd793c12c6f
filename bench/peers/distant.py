"""distant.py PORT BACKEND MILLISECONDS relays TCP on loopback, and adds that round trip."""
import asyncio
import contextlib
import sys

PORT, BACKEND, ROUND_TRIP_MS = map(int, sys.argv[1:])


async def relay(reader, writer):
    loop = asyncio.get_running_loop()
    delay = ROUND_TRIP_MS / 2000
    with contextlib.suppress(ConnectionError):
        while not reader.at_eof():
            data = await reader.read(65536)
            loop.call_later(delay, writer.write, data)
    loop.call_later(delay, writer.close)


async def serve(client_reader, client_writer):
    reader, writer = await asyncio.open_connection("127.0.0.1", BACKEND)
    await asyncio.gather(relay(client_reader, writer), relay(reader, client_writer))


async def main():
    server = await asyncio.start_server(serve, "127.0.0.1", PORT)
    await server.serve_forever()


asyncio.run(main())
