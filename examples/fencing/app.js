// Stores notes in a shared directory, and checks the fencing token: node app.js PORT DIRECTORY
//
// Each write creates the next numbered file with `link`, which fails if another replica took the number. That
// makes the comparison and the write atomic.
const fs = require('fs'), http = require('http')
const [port, directory] = process.argv.slice(2)

function write(token, note) {
  const draft = `${directory}/draft-${process.pid}`
  for (;;) {
    const last = Math.max(0, ...fs.readdirSync(directory).map(name => Number(name) || 0))
    const newest = last ? JSON.parse(fs.readFileSync(`${directory}/${last}`)).token : 1
    if (token < newest) return false                    // a newer leader has written
    fs.rmSync(draft, { force: true })                   // the old draft may still be linked to a note
    fs.writeFileSync(draft, JSON.stringify({ token, note }))
    try { fs.linkSync(draft, `${directory}/${last + 1}`); return true }
    catch (error) { if (error.code !== 'EEXIST') throw error }      // another replica took the number: retry
  }
}

http.createServer(async (request, response) => {
  let note = ''
  for await (const piece of request) note += piece
  const token = Number(request.headers['outrider-fencing-token'] || 0)
  response.statusCode = request.method === 'GET' ? 200 : write(token, note) ? 201 : 503
  if (response.statusCode === 503) response.setHeader('Retry-After', 1)
  response.end()
}).listen(port, '127.0.0.1')
