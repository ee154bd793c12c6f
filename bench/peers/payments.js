// The called service of bench/payments: node payments.js http|grpc PORT
// It ignores keys. A payment takes 80 ms, and is appended to the file "booked" half way.
const [protocol, port] = process.argv.slice(2)

function pay(body, respond) {
  const name = body.subarray(0, 20).toString().trim()
  setTimeout(() => {
    require('fs').appendFileSync('booked', name + '\n')
    setTimeout(respond, 40, Buffer.from(name))
  }, 40)
}

if (protocol == 'http') {
  const server = require('http').createServer((request, response) => {
    const pieces = []
    request.on('data', piece => pieces.push(piece))
    request.on('end', () => pay(Buffer.concat(pieces), name => response.end(name)))
  })
  server.listen(+port, '127.0.0.1')
} else {
  const grpc = require('@grpc/grpc-js')
  const server = new grpc.Server()
  const same = bytes => bytes
  server.register('/shop.Shop/Pay', (call, done) => pay(call.request, name => done(null, name)), same, same, 'unary')
  server.bindAsync('127.0.0.1:' + port, grpc.ServerCredentials.createInsecure(), () => {})
}
