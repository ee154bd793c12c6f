// Calls a server's Node package in its simplest form, 64 times at once: node batch_clients.js SERVER DIRECT_PORT
//
// Each line of the input starts a run: {"port", "seconds", "count"}. The run ends at either limit, and prints one line.
const AT_ONCE = 64;
const TEXTS = 97;
const [server, directPort] = process.argv.slice(2);

// Each function returns a sender for numbered items. A sender returns false for a wrong result.
const clients = {
  clickhouse(url, options = {}) {
    const client = require('@clickhouse/client').createClient({url, ...options});
    return id => client.insert({table: 'events', values: [{id, name: 'click'}], format: 'JSONEachRow'});
  },
  'clickhouse-shop': url => clients.clickhouse(url, {database: 'shop'}),
  'influxdb-v2'(url) {
    const {InfluxDB, Point} = require('@influxdata/influxdb-client');
    const client = new InfluxDB({url, token: 'none'});
    return value => {
      const writer = client.getWriteApi('shop', 'metrics');
      writer.writePoint(new Point('load').floatField('value', value));
      return writer.close();
    };
  },
  influxdb(url) {
    const client = new (require('influx').InfluxDB)(`${url}/metrics`);
    return value => client.writePoints([{measurement: 'load', fields: {value}}]);
  },
  async embeddings(url) {
    const [client, direct] = [url, `http://127.0.0.1:${directPort}`].map(
      base => new (require('openai').OpenAI)({baseURL: `${base}/v1`, apiKey: 'none'}));
    const texts = Array.from({length: TEXTS}, (_, number) => `text ${number}`);
    const expected = (await direct.embeddings.create({model: 'small', input: texts})).data;
    return async number => {
      const {data, usage} = await client.embeddings.create({model: 'small', input: texts[number % TEXTS]});
      return usage.total_tokens > 0 && data.length === 1 && data[0].index === 0 &&
        expected[number % TEXTS].embedding.every((value, i) => Math.abs(value - data[0].embedding[i]) < 1e-3);
    };
  },
};
const connect = clients[server];

async function run(send, seconds, count) {
  const began = performance.now(), elapsed = () => (performance.now() - began) / 1000;
  const result = {sent: 0, failed: [], wrong: 0};
  await Promise.all(Array.from({length: AT_ONCE}, async () => {
    while (result.sent < count && elapsed() < seconds) {
      const number = result.sent++;
      try {
        if (await send(number) === false) result.wrong++;
      } catch (error) {
        result.failed.push(number);
        result.error = String(error);
      }
    }
  }));
  return {...result, seconds: elapsed()};
}

(async () => {
  const senders = {};
  for await (const line of require('readline').createInterface({input: process.stdin})) {
    const {port, seconds = Infinity, count = Infinity} = JSON.parse(line);
    senders[port] ??= await connect(`http://127.0.0.1:${port}`);
    console.log(JSON.stringify(await run(senders[port], seconds, count)));
  }
  process.stdout.write('', () => process.exit());
})();
