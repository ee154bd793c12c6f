// Makes one call with a client from npm, and prints the response (test_real_clients.py):
//   node real_clients.js CLIENT PORT KEY
// Each client has its default settings, except that it may retry a POST.
const [name, port, key] = process.argv.slice(2);
const url = `http://127.0.0.1:${port}/pay`;
const headers = {'Idempotency-Key': key};
// import() ignores NODE_PATH.
const load = async path => (await import(`${process.env.NODE_PATH}/${path}`)).default;

const clients = {
  got: async () => (await load('got/dist/source/index.js')).post(url, {headers, retry: {methods: ['POST']}}).json(),
  ky: async () => (await load('ky/distribution/index.js')).post(url, {headers, retry: {methods: ['post']}}).json(),
  async 'axios-retry'() {
    const axios = require('axios');
    require('axios-retry').default(axios);
    return (await axios.post(url, {}, {headers})).data;
  },
  stripe() {
    const stripe = require('stripe')('sk_test', {host: '127.0.0.1', port, protocol: 'http', telemetry: false});
    return stripe.paymentIntents.create({amount: 100, currency: 'eur'}, {idempotencyKey: key});
  },
};
clients[name]().then(receipt => console.log(JSON.stringify(receipt)));
