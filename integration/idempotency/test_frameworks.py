"""The middlewares, shops and migrations of docs/recipes/frameworks.md, in their real frameworks."""
import contextlib
import json
import os
import re
import shutil
import socket
import subprocess
import sys
from importlib.util import find_spec

import pytest

from harness import node_environment
from harness.audit import audit
from harness.built import SOURCE
from harness.clock import DEADLINE
from harness.frameworks import GO, JSON, Shop, create_tables, order, pay_under_kills
from harness.key_schema import Key
from harness.keyed import fresh_key, post_bytes
from harness.postgres import MISSING, SCHEMA, Postgres
from harness.recipe_text import Section

pytestmark = [pytest.mark.realtime, pytest.mark.unsanitized,
              pytest.mark.skipif(bool(MISSING), reason=MISSING)]
NEEDS = {"django": pytest.mark.needs("gunicorn"), "rails": pytest.mark.needs("puma"),
         "express": pytest.mark.needs("node"), "go": pytest.mark.needs("go"),
         "fastapi": pytest.mark.skipif(not find_spec("fastapi"), reason="run scripts/setup nightly")}
FRAMEWORKS = [pytest.param("django", marks=NEEDS["django"]),
              *(pytest.param(name, marks=[pytest.mark.nightly, NEEDS[name]])
                for name in ("rails", "express", "fastapi", "go"))]


@pytest.fixture(scope="module")
def postgres():
    with Postgres() as server:
        create_tables(server)
        yield server


@pytest.fixture(scope="module", params=FRAMEWORKS)
def shop(request, postgres):
    with Shop(request.param, postgres) as started:
        yield started


@pytest.fixture
def key(postgres):
    """No sidecar reports on this key, so a second claim shows what the mark has committed."""
    with contextlib.closing(postgres.connect("sidecar")) as connection:
        yield Key(connection, "fence")


def send(shop, body, claim=None, target="/payments"):
    fields = JSON + ([("Outrider-Claim", claim.fence)] if claim else [])
    with shop.client() as client:
        return client.request(post_bytes(None, target, body, fields=fields))


def effects(postgres, shop, reference):
    """Counts the orders, the payments, and the calls of the commit hook."""
    rows = [len(postgres.sql(f"SELECT 1 FROM {table} WHERE reference = %s", reference))
            for table in ("orders", "payments")]
    return (*rows, shop.log(None).count(f"mailed {reference}\n"))


@pytest.mark.parametrize("claimed", [True, False], ids=["claim", "no claim"])
@pytest.mark.parametrize("card, item, status, expected", [
    ("valid", "book", 201, (1, 1, 1)), ("expired", "book", 402, (1, 0, 0)),
    ("valid", "lamp", 409, (0, 0, 0)), ("valid", "sofa", 503, (0, 0, 0))])
def test_the_status_decides_what_is_committed(postgres, shop, key, claimed, card, item, status, expected):
    reference, claim = fresh_key(), key.claim(lease=0)
    assert send(shop, order(reference, card, item), claimed and claim).status == status
    assert effects(postgres, shop, reference) == expected
    assert key.claim().status == (status if claimed and any(expected) else None)


def test_an_exception_rolls_back_what_the_handler_has_committed(postgres, shop, key):
    reference = fresh_key()
    request = post_bytes(None, "/payments", order(reference, item="unicorn"), last=True,
                         fields=[*JSON, ("Outrider-Claim", key.claim(lease=0).fence)])
    with socket.create_connection(("127.0.0.1", shop.port), DEADLINE) as connection:
        connection.sendall(request)
        # After a panic, Go closes the connection.
        assert connection.recv(12) == (b"" if shop.name == "go" else b"HTTP/1.1 500")
    assert (effects(postgres, shop, reference), key.claim().result) == ((0, 0, 0), "claimed")


def test_the_mark_has_the_very_response(shop, key):
    reference = "5 € \\x41 ' :claim $1 %s"
    response = send(shop, order(reference), key.claim(lease=0))
    assert json.loads(response.body)["reference"] == reference
    replay = key.claim()
    assert replay.body == response.body
    assert b"\nlocation: %s\r\n" % response.one("location") in replay.headers.lower()


def test_a_refusal_that_wrote_nothing_is_not_marked(shop, key):
    claim = key.claim()
    assert send(shop, order(""), claim).status == 422
    assert key.complete(claim, 422) == "stored"


def test_a_revoked_attempt_has_no_effect(postgres, shop, key):
    reference, revoked = fresh_key(), key.claim(lease=0)
    key.claim()
    assert send(shop, order(reference), revoked).status == 500
    assert effects(postgres, shop, reference) == (0, 0, 0)


def test_neither_the_response_nor_a_hook_precedes_the_commit(postgres, shop, key):
    reference = fresh_key()
    postgres.sql("CREATE OR REPLACE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql "
                 "AS 'BEGIN RAISE serialization_failure; END';"
                 f"CREATE CONSTRAINT TRIGGER {shop.name} AFTER INSERT ON payments INITIALLY DEFERRED "
                 "FOR EACH ROW WHEN (NEW.reference = %s) EXECUTE FUNCTION fail()", reference)
    assert send(shop, order(reference), key.claim()).status == 500
    assert effects(postgres, shop, reference) == (0, 0, 0)


@pytest.mark.parametrize("framework", FRAMEWORKS)
def test_in_production_only_the_fenced_paths_need_a_claim(postgres, framework, key):
    reference = fresh_key()
    with Shop(framework, postgres, REQUIRE_CLAIM=1) as strict:
        assert send(strict, b"{}", target="/ping").status == 200
        assert send(strict, order(reference)).status == 500
        assert send(strict, order(reference), key.claim()).status == 201
        assert effects(postgres, strict, reference) == (1, 1, 1)


def changed_shop(framework, postgres, old, new):
    shop = Shop(framework, postgres)
    (source,) = [path for path in shop.directory.iterdir() if path.stem in ("shop", "config")]
    assert old in source.read_text()
    source.write_text(source.read_text().replace(old, new))
    return shop


# Each case replaces one text of a shop: the framework, that text, its replacement, the status, the effects.
RESPOND = "res.status(STATUS_OF_ITEM[item])"
CHARGE = "await charge(card);"
HABITS = {
    "a raised 400": ("django", "    return JsonResponse(",
                     "    import django; raise django.core.exceptions.BadRequest(); JsonResponse(",
                     400, (0, 0, 0)),
    "a thrown 400": ("express", RESPOND, "throw { status: 400 }; res", 400, (0, 0, 0)),
    "a response in pieces": ("express", RESPOND, "res.writeHead(201).write('a'); return res.end('b'); res",
                             201, (1, 1, 1)),
    "nested savepoints": ("express", CHARGE,
                          "await db.transaction({ transaction }, async () => {}); throw new Declined();",
                          402, (1, 0, 0)),
    "overlapping savepoints": ("express", CHARGE,
                               "await db.transaction(async () => {}); throw new Declined();",
                               500, (0, 0, 0)),
    "a write beside a rollback": ("express", CHARGE,
                                  "await Order.create({ reference }); throw new Declined();", 500, (0, 0, 0)),
    "a read beside a rollback": ("express", CHARGE, "await Order.count(); throw new Declined();",
                                 402, (1, 0, 0)),
    "findOrCreate": ("express", CHARGE, "await Order.findOrCreate({ where: { reference }, transaction });",
                     201, (1, 1, 1)),
    "a retried deadlock": ("rails", "    Order.create!", """    begin
      Order.transaction { Order.count && raise(ActiveRecord::Deadlocked) }
    rescue ActiveRecord::Deadlocked
    end
    Order.create!""", 500, (0, 0, 0)),
    "a quiet rollback": ("rails", "charge(params[:card])", "raise ActiveRecord::Rollback", 201, (1, 0, 0)),
    "a failed flush": ("fastapi", "    response.status_code =", """    try:
        db.add(Order())
        db.commit()
    except Exception:
        db.rollback()
    response.status_code =""", 201, (1, 1, 1)),
    "an abandoned row": ("fastapi", "    with db.begin():",
                         "    db.add(payment); return Response(status_code=402)\n    with db.begin():",
                         402, (1, 0, 0)),
    "an unflushed row": ("fastapi", "    return {",
                         "    db.add(Order(reference=form['reference'])); return {",
                         201, (2, 1, 1))}


@pytest.mark.nightly
@pytest.mark.parametrize("habit", [pytest.param(one, marks=NEEDS[HABITS[one][0]]) for one in HABITS])
def test_other_habits_of_handlers(postgres, key, habit):
    framework, old, new, status, expected = HABITS[habit]
    reference = fresh_key()
    with changed_shop(framework, postgres, old, new) as changed:
        assert send(changed, order(reference), key.claim()).status == status
        assert effects(postgres, changed, reference) == expected


@pytest.mark.nightly
@pytest.mark.parametrize("framework, route", [
    pytest.param(name, route, marks=NEEDS[name])
    for name, route in (("django", 'path("'), ("rails", 'post "'), ("express", 'post("/'))])
def test_a_claim_is_marked_on_an_unlisted_path(postgres, key, framework, route):
    with changed_shop(framework, postgres, route + "payments", route + "refunds") as shop:
        assert send(shop, order(fresh_key()), key.claim(lease=0), "/refunds").status == 201
        assert key.claim().status == 201


@pytest.mark.nightly
@NEEDS["express"]
def test_express_cannot_write_after_its_client_has_left(postgres, key):
    reference = fresh_key()
    late = """console.log("charging");
        while (!transaction.parent.finished) await sleep(5);
        await Payment.create({ reference }, { transaction }).finally(() => console.log("write ended"));"""
    with changed_shop("express", postgres, CHARGE, late) as shop:
        with socket.create_connection(("127.0.0.1", shop.port), DEADLINE) as connection:
            connection.sendall(post_bytes(None, "/payments", order(reference),
                                          fields=[*JSON, ("Outrider-Claim", key.claim().fence)]))
            shop.wait_for_log("charging")
        shop.wait_for_log("write ended")
        assert effects(postgres, shop, reference) == (0, 0, 0)


# Each case adds three orders after the response.
LATE_WORK = {
    "express": (".json(payment);", """.json(payment);
        await Promise.all([db.transaction((transaction) => Order.create({ reference }, { transaction })),
                           Order.create({ reference }).then(() => Order.create({ reference }))]);
        console.log("work ended");"""),
    "fastapi": ("    return {", """    def task():
        with db.begin():
            db.add_all([Order(reference=payment.reference) for _ in range(3)])
        print("work ended", flush=True)
    from starlette.background import BackgroundTask
    db.commit()
    return Response(status_code=201, background=BackgroundTask(task))
    return {""")}


@pytest.mark.nightly
@pytest.mark.parametrize("framework", [pytest.param(name, marks=NEEDS[name]) for name in LATE_WORK])
def test_work_after_the_response_is_committed(postgres, key, framework):
    reference = fresh_key()
    with changed_shop(framework, postgres, *LATE_WORK[framework]) as shop:
        assert send(shop, order(reference), key.claim()).status == 201
        shop.wait_for_log("work ended")
        assert effects(postgres, shop, reference) == (4, 1, 1)


@pytest.mark.nightly
@pytest.mark.parametrize("framework", FRAMEWORKS)
def test_each_shop_passes_the_audit_under_kills(framework, report):
    with Postgres() as server:
        payments, receipts, faults = pay_under_kills(framework, server, fenced=True)
        assert not audit(payments, receipts, {}, faults, exactly_once=True)
        assert sorted(server.sql("SELECT reference FROM orders")) == sorted((one.key,) for one in payments)
    report.append(f"{framework}: {len(payments)} payments and {len(faults)} kills pass the audit")


@pytest.mark.nightly
@NEEDS["django"]
def test_the_demo_doubles_payments_only_without_outrider(report):
    output = subprocess.check_output([SOURCE / "scripts/lib/demo-crash"], text=True)
    report.append(output)
    assert re.search(r"^nothing +\d+ +[1-9].*\noutrider run --fence +\d+ +0 +0 +0$", output, re.M)


# Each program runs a migration of two steps: the recipe's STEP, and the SQL in the variable NEXT.
MIGRATIONS = {
    "Django": ([sys.executable], "py", """
import django, django.conf, os
from pathlib import Path
from django.db import connection, migrations
django.conf.settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.postgresql",
                                                      "NAME": os.environ["PGDATABASE"]}})
django.setup()
migration = migrations.Migration("outrider", "shop")
migration.operations = [STEP, migrations.RunSQL(os.environ["NEXT"])]
with connection.schema_editor() as editor:
    migration.apply(migrations.state.ProjectState(), editor)"""),
    "Rails": (["ruby"], "rb", """
require "logger"
require "active_record"
ActiveRecord::Base.establish_connection(ENV["DATABASE_URL"])
class Outrider < ActiveRecord::Migration[6.1]
  def up
    STEP
    execute ENV["NEXT"]
  end
end
ActiveRecord::Base.transaction { Outrider.migrate(:up) }"""),
    "Sequelize": (["node"], "js", """
const fs = require("fs"), db = new (require("sequelize"))(process.env.DATABASE_URL);
const queryInterface = db.getQueryInterface();
db.transaction(async (transaction) => {
  STEP;
  await db.query(process.env.NEXT, { transaction });
}).then(() => db.close());"""),
    "Alembic": ([sys.executable], "py", """
import alembic.migration, alembic.operations, os, sqlalchemy
from pathlib import Path
with sqlalchemy.create_engine("postgresql+psycopg2://").begin() as connection:
    op = alembic.operations.Operations(alembic.migration.MigrationContext.configure(connection))
    STEP
    op.execute(os.environ["NEXT"])"""),
    "Go": (["go", "run"], "go", """
package main
import ("database/sql"; "os"; _ "github.com/lib/pq")
func main() {
    schema, _ := os.ReadFile("outrider.sql")
    db, _ := sql.Open("postgres", "sslmode=disable")
    tx, _ := db.Begin()
    STEP
    if _, err := tx.Exec(os.Getenv("NEXT")); err != nil { panic(err) }
    tx.Commit()
}""")}


@pytest.mark.nightly
@pytest.mark.parametrize("tool", [pytest.param(tool, marks=pytest.mark.needs(command[0]))
                                  for tool, (command, _, _) in MIGRATIONS.items()])
def test_the_schema_is_one_step_of_a_migration(postgres, tool, tmp_path):
    command, extension, program = MIGRATIONS[tool]
    (step,) = re.findall(rf"^\| {tool} \| `(.*?)`", Section("frameworks", "1. Add a migration").text, re.M)
    (tmp_path / f"migrate.{extension}").write_text(program.replace("STEP", step))
    shutil.copy(SCHEMA, tmp_path / "outrider.sql")
    database = tool.lower()
    postgres.sql(f"CREATE DATABASE {database}")
    environment = {**os.environ, **GO, **node_environment("sequelize", "nightly"), "PGHOST": "127.0.0.1",
                   "PGPORT": str(postgres.port), "PGUSER": "postgres", "PGDATABASE": database,
                   "DATABASE_URL": postgres.url("postgres", database=database)}
    functions = "SELECT prosrc FROM pg_proc WHERE pronamespace = to_regnamespace('outrider') ORDER BY 1"
    for sql, expected in ("SELECT 1 / 0", []), ("CREATE TABLE later ()", postgres.sql(functions)):
        run = subprocess.run([*command, f"migrate.{extension}"], cwd=tmp_path, capture_output=True, text=True,
                             env={**environment, "NEXT": sql})
        assert run.returncode == 0 if expected else "division by zero" in run.stderr, run.stderr[-2000:]
        assert postgres.sql(functions, database=database) == expected
