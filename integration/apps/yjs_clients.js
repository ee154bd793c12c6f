// Real Yjs clients for test_y_websocket.py: node yjs_clients.js ROOMS PORT…
//
// Each room has one client at each port. A line on standard input is a command, and gets one line of JSON:
//   type     each client appends a unique word to its room, every 50 ms
//   rest     they stop
//   report   only reports
// A client that cannot connect tries the next port, as behind a load balancer.
const readline = require('readline');
const WebSocket = require('ws');
const Y = require('yjs');
const { WebsocketProvider } = require('y-websocket');

const [count, ...ports] = process.argv.slice(2).map(Number);
process.setMaxListeners(0);

function join(room, first) {
  const doc = new Y.Doc();
  let at = first;
  // Without disableBc, the clients of one process would exchange their edits directly.
  const provider = new WebsocketProvider(`ws://127.0.0.1:${ports[at]}`, room.name, doc,
                                         { WebSocketPolyfill: WebSocket, disableBc: true });
  provider.on('status', ({ status }) => { if (status === 'disconnected') room.cuts += 1; });
  provider.on('connection-error', () => {
    at = (at + 1) % ports.length;
    provider.serverUrl = `ws://127.0.0.1:${ports[at]}`;
  });
  return { provider, text: doc.getText('text') };
}

const rooms = Array.from({ length: count }, (_, number) => ({ name: `room-${number}`, words: [], cuts: 0 }));
for (const room of rooms) room.clients = ports.map((_, at) => join(room, at));

function type() {
  for (const room of rooms) {
    for (const { text } of room.clients) {
      room.words.push(`${room.name}/${room.words.length}`);
      text.insert(text.length, `${room.words.at(-1)} `);
    }
  }
}

// A room has converged if all its clients have one text, with each of the room's words once.
function converged(room) {
  const texts = room.clients.map(({ text }) => text.toString());
  return room.clients.every(({ provider }) => provider.synced) && texts.every((text) => text === texts[0]) &&
         texts[0].split(' ').filter(Boolean).sort().join() === [...room.words].sort().join();
}

let typing;
readline.createInterface({ input: process.stdin }).on('close', () => process.exit(0)).on('line', (command) => {
  if (command === 'type') typing = setInterval(type, 50);
  if (command === 'rest') clearInterval(typing);
  console.log(JSON.stringify(rooms.map((room) => (
    { converged: converged(room), words: room.words.length, cuts: room.cuts }))));
});
