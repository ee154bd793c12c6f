// GET /N responds after N milliseconds.
require('http').createServer((request, response) => {
  const wait = Number(request.url.slice(1));
  if (wait) setTimeout(() => response.end('ok'), wait);
  else response.end('ok');
}).listen({PORT}, '127.0.0.1');
