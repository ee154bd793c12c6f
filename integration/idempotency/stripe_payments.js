// Stripe's package pays through a balancer in front of sidecars (test_stripe.py):
//   node stripe_payments.js PAYMENTS PORT...
// Prints one line of JSON for each payment. The description of a payment says what happens to it.
const http = require('http');
const Stripe = require('stripe');

const [count, ...sidecars] = process.argv.slice(2).map(Number);
const SCENARIOS = ['plain', 'lost', '429', '503', 'expired-token', 'lost-then-new-token'];
const AT_ONCE = 100;
const CALLS_MAX = 10;

// Each attempt of a payment goes to the next sidecar. The scenarios "lost" lose the response after the
// commit.
const attempts = new Map();
const lost = new Set();
const agent = new http.Agent({keepAlive: true});
const balancer = http.createServer((request, response) => {
  const key = request.headers['idempotency-key'];
  const attempt = attempts.get(key) ?? attempts.size;
  attempts.set(key, attempt + 1);
  const {method, url: path, headers} = request;
  const port = sidecars[attempt % sidecars.length];
  const forwarded = http.request({host: '127.0.0.1', port, method, path, headers, agent}, answer => {
    const oldToken = headers.authorization.endsWith('_old');
    const loses = key.startsWith('lost-then-new-token') ? oldToken : key.startsWith('lost') && !lost.has(key);
    if (answer.statusCode !== 200 || !loses) {
      return answer.pipe(response.writeHead(answer.statusCode, answer.headers));
    }
    lost.add(key);
    answer.resume();
    request.socket.destroy();
  });
  request.pipe(forwarded.on('error', () => request.socket.destroy()));
});

function client(token) {
  const {port} = balancer.address();
  return new Stripe(token, {host: '127.0.0.1', port, protocol: 'http', telemetry: false});
}

// The package retries lost responses, 409 and 5xx. The caller retries what is left, always with the same key.
async function pay(name, oldToken, newToken) {
  const errors = [];
  let stripe = oldToken;
  while (errors.length < CALLS_MAX) {
    try {
      const payment = {amount: 100, currency: 'eur', description: name};
      return {name, errors, id: (await stripe.paymentIntents.create(payment, {idempotencyKey: name})).id};
    } catch (error) {
      errors.push(error.code ?? error.statusCode ?? error.type);
      if (error.code === 'urn:outrider:idempotency:other-credentials') break;
      const refreshes = lost.has(name) && name.startsWith('lost-then-new-token');
      if (error.statusCode === 401 || refreshes) stripe = newToken;
    }
  }
  return {name, errors};
}

balancer.listen(0, '127.0.0.1', async () => {
  const tokens = [client('sk_test_old'), client('sk_test_new')];
  let next = 0;
  await Promise.all(Array.from({length: AT_ONCE}, async () => {
    while (next < count) {
      const name = `${SCENARIOS[next % SCENARIOS.length]}.${next++}`;
      console.log(JSON.stringify(await pay(name, ...tokens)));
    }
  }));
  process.stdout.write('', () => process.exit());
});
