// GET /N responds after N milliseconds.
Deno.serve({hostname: '127.0.0.1', port: {PORT}}, async request => {
  const wait = Number(request.url.split('/').pop());
  if (wait) await new Promise(resume => setTimeout(resume, wait));
  return new Response('ok');
});
