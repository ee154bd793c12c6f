// Accepts CloudEvents that have the bearer token in SECRET. See docs/webhooks.md.
const assert = require('node:assert');
const { timingSafeEqual } = require('node:crypto');
const http = require('node:http');
const { text } = require('node:stream/consumers');
const { HTTP } = require('cloudevents');

const token = Buffer.from(`Bearer ${process.env.SECRET}`);

http.createServer(async (request, response) => {
  try {
    const body = await text(request);
    assert(timingSafeEqual(Buffer.from(request.headers.authorization), token));
    const event = HTTP.toEvent({ headers: request.headers, body });
    console.log('booked', event.source, event.id);
    response.end('booked');
  } catch {
    response.writeHead(400).end();
  }
}).listen(3000, '127.0.0.1');
