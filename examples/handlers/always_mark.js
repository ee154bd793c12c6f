// Always calls outrider.mark(), so a request that bypasses the sidecar commits nothing.
// Set PORT and DATABASE_URL. See docs/exactly-once.md for its table.
const http = require("node:http");
const { json } = require("node:stream/consumers");
const { Pool } = require("pg");

const pool = new Pool({ connectionString: process.env.DATABASE_URL });
// A broken connection must not end the process. Its queries fail.
pool.on("error", console.error).on("connect", (db) => db.on("error", console.error));

async function book(claim, amount) {
  const db = await pool.connect();
  try {
    await db.query("BEGIN");
    const { rows } = await db.query("INSERT INTO payments (amount) VALUES ($1) RETURNING id", [amount]);
    const receipt = JSON.stringify({ id: rows[0].id });
    await db.query("SELECT outrider.mark($1, 201, $2)", [claim, receipt]);
    await db.query("COMMIT");
    return receipt;
  } catch (error) {
    await db.query("ROLLBACK");
    throw error;
  } finally {
    db.release();
  }
}

http.createServer(async (request, response) => {
  try {
    const receipt = await book(request.headers["outrider-claim"], (await json(request)).amount);
    response.writeHead(201).end(receipt);
  } catch (error) {
    console.error(error);
    response.writeHead(500).end(JSON.stringify({ error: "try again" }));
  }
}).listen(process.env.PORT, "127.0.0.1");
