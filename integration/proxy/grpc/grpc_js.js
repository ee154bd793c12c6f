// @grpc/grpc-js as client and as server: node grpc_js.js SERVER_PORT SIDECAR_PORT. test_grpc_slow.py runs it.
const assert = require('assert');
const {once} = require('events');
const grpc = require('@grpc/grpc-js');

const method = (name, requestStream, responseStream) => ({
  path: `/t.T/${name}`, requestStream, responseStream,
  requestSerialize: Buffer.from, responseSerialize: Buffer.from, requestDeserialize: String, responseDeserialize: String,
});
const service = {one: method('One', false, false), down: method('Down', false, true), up: method('Up', true, false), both: method('Both', true, true)};
const all = async (stream) => {
  const messages = [];
  await once(stream.on('data', (message) => messages.push(message)), 'end');
  return messages;
};

let executions = 0;
const server = new grpc.Server();
server.addService(service, {
  one: (call, done) => (++executions, call.request === 'fail' ? done({code: 5, details: 'gone: 100% ä'}) : done(null, call.request)),
  down: (call) => ([...call.request].forEach((letter) => call.write(letter)), call.end()),
  up: async (call, done) => done(null, (await all(call)).join('')),
  both: (call) => call.on('data', (message) => call.write(message)).on('end', () => call.end()),
});

server.bindAsync(`127.0.0.1:${process.argv[2]}`, grpc.ServerCredentials.createInsecure(), async () => {
  const Client = grpc.makeGenericClientConstructor(service);
  const client = new Client(`127.0.0.1:${process.argv[3]}`, grpc.credentials.createInsecure(), {'grpc.enable_http_proxy': 0});
  const one = (message, key) => new Promise((resolve) => client.one(
      message, grpc.Metadata.fromHttp2Headers(key ? {'idempotency-key': key} : {}), (error, answer) => resolve(error ?? answer)));

  for (let i = 0; i < 2; ++i) {
    assert.equal(await one('pay', 'first-key'), 'pay');
    assert.equal((await one('fail', 'second-key')).details, 'gone: 100% ä');
  }
  assert.equal((await one('other', 'first-key')).code, 3);
  assert.equal(executions, 2);
  assert.equal((await one('x'.repeat(3e6))).length, 3e6);
  assert.deepEqual(await all(client.down('abc')), ['a', 'b', 'c']);
  assert.equal(await new Promise((resolve) => {
    const call = client.up((error, answer) => resolve(error ?? answer));
    call.write('a');
    call.end('b');
  }), 'ab');

  // Node ends a connection after 1,000 resets. This stream must outlive more than that.
  const lasting = client.both();
  for (let round = 0; round < 60; ++round) {
    await Promise.all(Array.from({length: 50}, async () => {
      const call = client.both().on('error', () => {});
      call.write('x');
      await once(call, 'data');
      call.cancel();
    }));
  }
  lasting.end('alive');
  assert.deepEqual(await all(lasting), ['alive']);
  process.exit(0);
});
