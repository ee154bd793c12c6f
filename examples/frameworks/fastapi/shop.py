"""A shop whose handlers know nothing of keys: uvicorn --port $PORT shop:app"""
import os
import time

from fastapi import APIRouter, Body, Depends, FastAPI, HTTPException, Response
from sqlalchemy import Column, Integer, Text, create_engine, event
from sqlalchemy.orm import declarative_base, sessionmaker

from fence import fenced_route, transaction

Session = sessionmaker(create_engine(os.environ["DATABASE_URL"].replace("://", "+psycopg2://", 1)))
Model = declarative_base()
payments = APIRouter(route_class=fenced_route(Session))

# The lamp is sold out, and the sofa's warehouse is down. Any other item raises an exception.
STATUS_OF_ITEM = {"book": 201, "lamp": 409, "sofa": 503}


class Order(Model):
    __tablename__ = "orders"
    id = Column(Integer, primary_key=True)
    reference = Column(Text)


class Payment(Model):
    __tablename__ = "payments"
    id = Column(Integer, primary_key=True)
    reference = Column(Text)


def charge(card):
    time.sleep(0.02)
    if card == "expired":
        raise HTTPException(402)


@event.listens_for(Session, "after_commit")
def mail_receipt(db):
    if reference := db.info.pop("paid", None):
        time.sleep(0.02)
        print(f"mailed {reference}", flush=True)


@payments.post("/payments")
def pay(response: Response, form: dict = Body(), db=Depends(transaction)):
    if not form.get("reference"):
        raise HTTPException(422)
    db.add(Order(reference=form["reference"]))
    db.commit()
    payment = Payment(reference=form["reference"])
    with db.begin():
        db.add(payment)
        db.flush()
        charge(form["card"])
        db.info["paid"] = payment.reference
    response.status_code = STATUS_OF_ITEM[form["item"]]
    response.headers["Location"] = f"/payments/{payment.id}"
    return {"id": payment.id, "reference": payment.reference}


app = FastAPI()
app.include_router(payments)
app.add_api_route("/ping", lambda: None, methods=["POST"])
