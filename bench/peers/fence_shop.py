"""The application of bench/fence for gunicorn. It does what fence-shop.js does, without a middleware."""
import json
import os
import time

import psycopg2

db = None


def book(claim, payment):
    global db
    if db is None or db.closed:
        db = psycopg2.connect(os.environ["DATABASE_URL"])
    with db, db.cursor() as cursor:
        cursor.execute("INSERT INTO bookings (payment) VALUES (%s) RETURNING id", [payment])
        receipt = json.dumps({"id": cursor.fetchone()[0]})
        time.sleep(0.02)
        if claim:
            cursor.execute("SELECT outrider.mark(%s, 201, %s)", [claim, receipt])
    time.sleep(0.02)
    return receipt.encode()


def application(request, start_response):
    receipt = book(request.get("HTTP_OUTRIDER_CLAIM"), json.load(request["wsgi.input"])["payment"])
    start_response("201 Created", [("Content-Length", str(len(receipt)))])
    return [receipt]
