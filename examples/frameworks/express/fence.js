// Commits each fenced request together with its mark, for Sequelize 6.
// Put app.use(fence(db)) right before the routes, and app.use(rollBackOnError) right after them.
const { AsyncLocalStorage } = require("node:async_hooks");
const { setImmediate: nextTurn } = require("node:timers/promises");

const FENCED_PATHS = /^\/payments/i;
const REQUIRE_CLAIM = "REQUIRE_CLAIM" in process.env;
const FREES_KEY = [401, 403, 404, 405, 409, 421, 425, 429];
const MARK = `SELECT outrider.mark($1, $2::integer, $3::bytea, $4::jsonb)
              WHERE $2 < 300 OR pg_current_xact_id_if_assigned() IS NOT NULL`;

const current = new AsyncLocalStorage();
const rolledBack = (savepoint) => savepoint.finished === "rollback";
// findOrCreate() never finishes a nested savepoint, so only the outermost ones count.
const isOpen = (savepoint) => !savepoint.outer && !savepoint.finished;
const undone = (savepoint) => savepoint && (rolledBack(savepoint) || undone(savepoint.outer));

// Sends a handler's queries to the request's transaction, and makes its own transactions savepoints.
// What the handler begins after its response waits for the commit, and runs on its own.
function joinRequests(db) {
  const query = db.query.bind(db);
  const begin = db.transaction.bind(db);
  db.query = async (sql, options) => {
    const work = current.getStore();
    if (work?.responded && !options?.transaction) await work.ended;
    // A handler may outlive its client. Its connection is then back in the pool, and must not be used.
    if (options?.transaction?.parent?.finished || (work?.transaction.finished && !work.committed))
      throw new Error("the request's transaction has ended");
    if (!work || work.committed || options?.transaction) return query(sql, options);
    work.overlapped ||= options?.type !== "SELECT" && work.savepoints.some(isOpen);
    return query(sql, { ...options, transaction: work.transaction });
  };
  db.transaction = async (options, callback) => {
    const work = current.getStore();
    if (work?.responded && !options?.transaction) await work.ended;
    if (!work || work.committed) return begin(options, callback);
    if (typeof options === "function") [options, callback] = [{}, options];
    if (options?.isolationLevel) throw new Error("a savepoint cannot have its own isolation level");
    work.overlapped ||= !options?.transaction && work.savepoints.some(isOpen);
    const adopt = (savepoint) => {
      savepoint.outer = options?.transaction;
      savepoint.afterCommit = (hook) => work.hooks.push({ savepoint, hook });
      return savepoint;
    };
    // Sequelize numbers savepoints by their parent, so only a common parent makes their names unique.
    const nested = { ...options, transaction: work.transaction };
    return callback ? begin(nested, (savepoint) => callback(adopt(savepoint))) : adopt(await begin(nested));
  };
}

// Resolves with the handler's response, of which nothing is sent.
function capture(res, work) {
  const chunks = [];
  return new Promise((resolve, reject) => {
    res.on("close", () => reject(new Error("the connection closed before the response")));
    res.writeHead = (status, ...rest) => res.status(status).set(rest.find((one) => one instanceof Object));
    res.write = (chunk, encoding) => {
      if (chunk) chunks.push(Buffer.from(chunk, encoding));
      return true;
    };
    res.end = (chunk, encoding) => {
      work.responded = true;
      res.write(chunk, encoding);
      const body = Buffer.concat(chunks);
      resolve({ status: res.statusCode, fields: res.getHeaders(), body, raised: res.locals.raised });
      return res;
    };
  });
}

async function commit(db, work, claim, { status, fields, body }) {
  // A handler may respond in the last line of its own transaction.
  await nextTurn();
  if (work.savepoints.some(isOpen)) throw new Error("the handler's transaction is open");
  if (work.overlapped && work.savepoints.some(rolledBack))
    throw new Error("the handler's rollback may have undone a write outside that transaction");

  // Both statements fail if the handler has swallowed an error that aborted the transaction.
  const { transaction } = work;
  if (claim) await db.query(MARK, { transaction, bind: [claim, status, body, JSON.stringify(fields)] });
  else await db.query("SELECT 1", { transaction });
  await transaction.commit();
  work.committed = true;
  for (const { savepoint, hook } of work.hooks) if (!undone(savepoint)) await hook(savepoint);
}

exports.fence = (db) => {
  joinRequests(db);
  return async (req, res, next) => {
    const claim = req.get("Outrider-Claim");
    const listed = ["POST", "PATCH"].includes(req.method) && FENCED_PATHS.test(req.path);
    if (!claim && !listed) return next();
    if (REQUIRE_CLAIM && !claim) return next(new Error("the request has no Outrider-Claim"));

    const { writeHead, write, end } = res;
    const work = { hooks: [] };
    work.ended = new Promise((resolve) => (work.end = resolve));
    let response;
    try {
      work.transaction = await db.transaction();
      work.savepoints = work.transaction.savepoints;
      const captured = capture(res, work);
      current.run(work, next);
      response = await captured;
      if (!response.raised && response.status < 500 && !FREES_KEY.includes(response.status))
        await commit(db, work, claim, response);
    } catch (error) {
      console.error(error.message);
      response = { status: 500 };
    }
    if (work.transaction && !work.transaction.finished)
      await work.transaction.rollback().catch(console.error);
    work.end();
    if (res.destroyed) return;
    Object.assign(res, { writeHead, write, end });
    for (const name of res.getHeaderNames()) res.removeHeader(name);
    res.writeHead(response.status, response.fields).end(response.body);
  };
};

exports.rollBackOnError = (error, req, res, next) => {
  res.locals.raised = true;
  next(error);
};
