"""The shop of audited_shop_wsgi.py, with the SQL statements and the error response from
docs/fencing.md."""
import os
import pathlib
import re

import audited_shop_wsgi as shop
import psycopg2

PAGE = (pathlib.Path(__file__).parents[3] / "docs/fencing.md").read_text()
ANNOUNCE, CHECK = re.findall(r"```sql\n(.*?)```", PAGE.replace("$1", "%(token)s"), re.S)
STATUS, FIELD, VALUE = re.search(r"roll back and respond with (\d+) and `(.+?): (.+?)`", PAGE).groups()


def leads(db, token):
    with db.cursor() as cursor:
        db.autocommit = True
        cursor.execute(ANNOUNCE, {"token": token})
        db.autocommit = False
        cursor.execute(CHECK, {"token": token})
        return cursor.rowcount == 1


def application(request, start_response):
    if request["REQUEST_METHOD"] != "POST":
        return shop.application(request, start_response)
    if not hasattr(shop.local, "db") or shop.local.db.closed:
        shop.local.db = psycopg2.connect(os.environ["DATABASE_URL"])
    try:
        if leads(shop.local.db, int(request["HTTP_OUTRIDER_FENCING_TOKEN"])):
            return shop.application(request, start_response)
        request["wsgi.input"].read()
        start_response(f"{STATUS} Outdated Token", [(FIELD, VALUE), ("Content-Length", "0")])
        return []
    finally:
        shop.local.db.rollback()
