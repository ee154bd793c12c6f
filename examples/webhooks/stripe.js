// Verifies Stripe's signature with the secret in SECRET. See docs/webhooks.md.
const http = require('node:http');
const { buffer } = require('node:stream/consumers');
const Stripe = require('stripe');

http.createServer(async (request, response) => {
  try {
    const event = Stripe.webhooks.constructEvent(
      await buffer(request), request.headers['stripe-signature'], process.env.SECRET);
    console.log('booked', event.id);
    response.end('booked');
  } catch {
    response.writeHead(400).end();
  }
}).listen(3000, '127.0.0.1');
