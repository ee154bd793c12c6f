// The streaming service of bench/features: streams.js http1|grpc PORT
//
// A request for /COUNT gets that many messages of 100 bytes, each in a write of its own: as server-sent events,
// or as a gRPC stream. A WebSocket upgrade gets an echo of its bytes.
const [kind, port] = process.argv.slice(2);

function send(out, message, left) {
  if (left === 0) return out.end();
  out.write(message, () => setImmediate(send, out, message, left - 1));
}

function events() {
  const server = require("http").createServer((request, response) => {
    response.writeHead(200, {"content-type": "text/event-stream"});
    send(response, `data: ${"x".repeat(92)}\n\n`, Number(request.url.slice(1)));
  });
  return server.on("upgrade", (_, socket) => {
    socket.setNoDelay().on("error", () => {});
    socket.write("HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\n" +
                 "Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n\r\n");
    socket.pipe(socket);
  });
}

function calls() {
  const message = Buffer.alloc(100);
  message.writeUInt32BE(95, 1);
  return require("http2").createServer().on("stream", (stream, headers) => {
    stream.on("error", () => {}).resume();
    stream.respond({":status": 200, "content-type": "application/grpc"}, {waitForTrailers: true});
    stream.on("wantTrailers", () => stream.sendTrailers({"grpc-status": 0}));
    send(stream, message, Number(headers[":path"].slice(1)));
  });
}

(kind === "grpc" ? calls() : events()).listen(Number(port), "127.0.0.1");
