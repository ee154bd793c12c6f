// Verifies the signature of Standard Webhooks with the secret in SECRET. See docs/webhooks.md.
const http = require('node:http');
const { text } = require('node:stream/consumers');
const { Webhook } = require('standardwebhooks');

http.createServer(async (request, response) => {
  try {
    new Webhook(process.env.SECRET).verify(await text(request), request.headers);
    console.log('booked', request.headers['webhook-id']);
    response.end('booked');
  } catch {
    response.writeHead(400).end();
  }
}).listen(3000, '127.0.0.1');
