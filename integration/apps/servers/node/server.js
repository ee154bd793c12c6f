// The application of ../README.md for Node's own HTTP server.
const crypto = require('crypto');
const fs = require('fs');
const http = require('http');
const { setTimeout: sleep } = require('timers/promises');

function clientAddress(request) {
  return request.socket.remoteAddress;
}

function record(request, script, body) {
  const seen = new URLSearchParams({
    id: script.id, method: request.method, target: request.url, version: request.httpVersion,
    client: clientAddress(request), body: crypto.createHash('sha1').update(body).digest('hex'),
  });
  for (const [key, raw] of [['field', request.rawHeaders], ['trailer', request.rawTrailers]]) {
    for (let i = 0; i < raw.length; i += 2) seen.append(key, `${raw[i]}:${raw[i + 1]}`);
  }
  fs.appendFileSync('seen', `${seen}\n`);
}

const scriptOf = (request) => Object.fromEntries(new URLSearchParams(request.headers['x-script']));

async function gate(script) {
  while (!fs.existsSync(`gate-${script.id}`)) await sleep(5);
}

async function serve(request, response) {
  const [path, query] = request.url.split('?');
  if (path.startsWith('/item/')) return response.end(await sleep(Number(query), path));
  const script = scriptOf(request);
  const pieces = [];
  if (script.late) response.writeHead(Number(script.status)).end();
  if (!script.unread) for await (const piece of request) pieces.push(piece);
  record(request, script, Buffer.concat(pieces));
  if (script.late) return response;
  if (script.wait) await gate(script);
  if (script.hangup) return request.socket.destroy();
  if (script.hints) response.writeEarlyHints({ link: '</a.css>; rel=preload' });
  const fields = ['X-Release', 'release-1'];
  if (script.fields) fields.push(...script.fields.split('\n').flatMap((line) => line.split(/: (.*)/s, 2)));
  if (script.pad) fields.push('X-Pad', 'p'.repeat(script.pad));
  if (!script.stream) fields.push('Content-Length', script.size);
  response.writeHead(Number(script.status), fields);
  if (script.gate) {
    response.write('first');
    await gate(script);
    if (script.crash) return request.socket.destroy();
  }
  if (script.trailer) response.addTrailers({ 'Server-Timing': 'db;dur=53' });
  return response.end(Buffer.alloc(Number(script.size), '0123456789'));
}

const server = http.createServer((request, response) => serve(request, response).catch(() => response.destroy()));
server.on('upgrade', (request, socket, early) => {
  const script = scriptOf(request);
  const pieces = [early];
  if (!script.listen) record(request, script, '');
  socket.on('error', () => {});
  socket.write('HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n');
  if (script.listen) {
    socket.on('data', (piece) => pieces.push(piece)).on('close', () => record(request, script, Buffer.concat(pieces)));
    socket.end();
  } else {
    socket.write(early);
    socket.pipe(socket);
  }
});
server.listen(process.env.PORT ?? 3000, '127.0.0.1');
