// A shop whose handlers know nothing of keys: npm install express@5 sequelize@6 pg && node shop.js
const { setTimeout: sleep } = require("node:timers/promises");
const express = require("express");
const { Sequelize, DataTypes } = require("sequelize");
const { fence, rollBackOnError } = require("./fence");

const db = new Sequelize(process.env.DATABASE_URL, { logging: false, define: { timestamps: false } });
const Order = db.define("order", { reference: DataTypes.TEXT });
const Payment = db.define("payment", { reference: DataTypes.TEXT });

// The lamp is sold out, and the sofa's warehouse is down. Any other item raises an exception.
const STATUS_OF_ITEM = { book: 201, lamp: 409, sofa: 503 };
class Declined extends Error {}

async function charge(card) {
  await sleep(20);
  if (card === "expired") throw new Declined();
}

async function mailReceipt(reference) {
  await sleep(20);
  console.log(`mailed ${reference}`);
}

const app = express();
app.use(express.json());
app.use(fence(db));

app.post("/payments", async (req, res) => {
  const { reference, card, item } = req.body;
  if (!reference) return res.sendStatus(422);
  await Order.create({ reference });
  const payment = Payment.build({ reference });
  try {
    await db.transaction(async (transaction) => {
      await payment.save({ transaction });
      transaction.afterCommit(() => mailReceipt(reference));
      await charge(card);
    });
  } catch (error) {
    if (error instanceof Declined) return res.sendStatus(402);
    throw error;
  }
  res.status(STATUS_OF_ITEM[item]).location(`/payments/${payment.id}`).json(payment);
});
app.post("/ping", (req, res) => res.end());

app.use(rollBackOnError);
app.listen(process.env.PORT, "127.0.0.1");
