// The application of bench/fence for Node. A payment takes 20 ms before its commit, and 20 ms after it.
// It is marked only if its request has a claim. MIDDLEWARE=memory or postgres adds express-idempotency.
const { setTimeout: sleep } = require('node:timers/promises')
const express = require('express')
const { Pool } = require('pg')

const pool = new Pool({ connectionString: process.env.DATABASE_URL })
pool.on('error', console.error).on('connect', db => db.on('error', console.error))

async function book(claim, payment) {
  const db = await pool.connect()
  try {
    await db.query('BEGIN')
    const { rows } = await db.query('INSERT INTO bookings (payment) VALUES ($1) RETURNING id', [payment])
    const receipt = JSON.stringify(rows[0])
    await sleep(20)
    if (claim) await db.query('SELECT outrider.mark($1, 201, $2)', [claim, receipt])
    await db.query('COMMIT')
    return receipt
  } catch (error) {
    await db.query('ROLLBACK')
    throw error
  } finally {
    db.release()
  }
}

// The middleware's documentation asks for such an adapter in production.
const inPostgres = {
  findByIdempotencyKey: async key =>
    (await pool.query('SELECT resource FROM resources WHERE key = $1', [key])).rows[0]?.resource,
  create: one => pool.query('INSERT INTO resources VALUES ($1, $2)', [one.idempotencyKey, one]),
  update: one => pool.query('UPDATE resources SET resource = $2 WHERE key = $1', [one.idempotencyKey, one]),
  delete: key => pool.query('DELETE FROM resources WHERE key = $1', [key]),
}

const app = express().use(express.json())
let keys
if (process.env.MIDDLEWARE) {
  const middleware = require('express-idempotency')
  app.use(middleware.idempotency(process.env.MIDDLEWARE == 'postgres' ? { dataAdapter: inPostgres } : {}))
  keys = middleware.getSharedIdempotencyService()
}

app.post('/pay', async (request, response) => {
  if (keys?.isHit(request)) return
  try {
    const receipt = await book(request.get('outrider-claim'), request.body.payment)
    await sleep(20)
    response.status(201).send(receipt)
  } catch (error) {
    await keys?.reportError(request)
    throw error
  }
})

// bench/idempotency calls these two, which do no work. The second one is what a team would write by hand.
const ORDER = 'x'.repeat(1024)
app.post('/orders', (request, response) => keys?.isHit(request) || response.send(ORDER))
app.post('/orders-with-own-keys', async (request, response) => {
  const key = request.get('idempotency-key')
  const run = (name, text, ...values) => pool.query({ name, text, values })
  const claim = await run('claim', 'INSERT INTO resources VALUES ($1) ON CONFLICT DO NOTHING', key)
  if (claim.rowCount == 0) return response.sendStatus(409)
  await run('store', 'UPDATE resources SET resource = $2 WHERE key = $1', key, { body: ORDER })
  response.send(ORDER)
})

const server = app.listen(process.env.PORT, '127.0.0.1')
process.on('SIGTERM', () => server.close(() => pool.end()))
