// The application of the overload scenes: node overload_shop.js PORT http|http2
//
// /page has 200 KB. Any other path books a payment after ?work= milliseconds, and returns a new receipt.
const {randomUUID} = require("crypto");

const [port, protocol] = process.argv.slice(2);
const page = Buffer.alloc(200_000, "x");

function respond(request, response) {
  if (request.headers["content-type"] == "application/grpc") {
    response.setHeader("content-type", "application/grpc");
    response.addTrailers({"grpc-status": "0"});
  }
  response.end(request.url == "/page" ? page : `\0\0\0\0\x24${randomUUID()}`);
}

const server = require(protocol).createServer({maxSessionMemory: 1000}, (request, response) => {
  const work = Number(new URL(request.url, "http://shop").searchParams.get("work"));
  request.on("error", () => {}).on("end", () => setTimeout(respond, work, request, response)).resume();
});
server.keepAliveTimeout = 600_000;
server.listen({port, host: "127.0.0.1", backlog: 4096});
