"""Runs the shops, migrations and commands of docs/exactly-once.md in their real
frameworks."""
import contextlib
import json
import os
import re
import shutil
import subprocess
import sys
import textwrap
from importlib.util import find_spec

import pytest

from harness import node_environment
from harness.built import SOURCE
from harness.idempotency.key_schema import Key
from harness.idempotency.keyed import post, post_bytes, problem_of
from harness.idempotency.postgres import MISSING, SCHEMA, Postgres
from harness.payments.audit import audit
from harness.payments.frameworks import (EXAMPLES, GO, JSON, ExactlyOnceSidecar, FrameworkShop, at_commit,
                                         create_tables, order, pay_under_kills, receipts_of)
from harness.guide_text import Section

pytestmark = [pytest.mark.unsanitized, pytest.mark.skipif(bool(MISSING), reason=MISSING)]
NEEDS = {"django": pytest.mark.needs("gunicorn"), "rails": pytest.mark.needs("puma"),
         "express": pytest.mark.needs("node"), "go": pytest.mark.needs("go"),
         "fastapi": pytest.mark.skipif(not find_spec("fastapi"), reason="run scripts/setup nightly")}
FRAMEWORKS = [pytest.param("django", marks=NEEDS["django"]),
              *(pytest.param(name, marks=[pytest.mark.nightly, pytest.mark.realtime, NEEDS[name]])
                for name in ("rails", "express", "fastapi", "go"))]


@pytest.fixture(scope="module")
def postgres():
    with Postgres() as server:
        yield server


@pytest.fixture(autouse=True)
def empty_tables(postgres):
    create_tables(postgres)


@pytest.fixture(scope="module", params=FRAMEWORKS)
def shop(request, postgres):
    with FrameworkShop(request.param, postgres) as started:
        yield started


@pytest.fixture
def key(postgres):
    """Yields a key that the test claims directly in PostgreSQL. No sidecar records an outcome for it, so
    its row shows only what the handler's mark has committed."""
    with contextlib.closing(postgres.connect("sidecar")) as connection:
        yield Key(connection, "fence")


def send(shop, body, claim=None):
    fields = JSON + ([("Outrider-Claim", claim.fence)] if claim else [])
    with shop.client() as client:
        return client.request(post_bytes(None, "/pay", body, fields=fields))


def payments_and_jobs(postgres):
    return postgres.sql("SELECT (SELECT count(*) FROM payments), (SELECT count(*) FROM mail_jobs)")[0]


def blocks_of_tab(title):
    """Returns the code blocks in one tab of the guide: the migration step and the handler."""
    text = Section("exactly-once", "Add the mark to your handler").text
    (tab,) = re.findall(rf'^=== "{title}"\n(.*?)^\S', text, re.M | re.S)
    return re.findall(r"```\w+\n(.*?)\n```", textwrap.dedent(tab), re.S)


def test_guide_matches_the_sample_apps_source():
    for title, file in {"Django": "django/shop.py", "Rails": "rails/config.ru", "Go": "go/shop.go",
                        "Sequelize": "express/shop.js", "SQLAlchemy": "fastapi/shop.py"}.items():
        _, handler = blocks_of_tab(title)
        assert handler in (EXAMPLES / file).read_text().expandtabs(4)
    card = Section("exactly-once", "Charge a card or call an external API")
    assert f"def {card.says('pay_by_card')}(" in card.example("frameworks/django/shop.py")


def test_without_a_claim_the_mark_is_skipped(postgres, shop):
    assert send(shop, order("book")).status == 201
    assert payments_and_jobs(postgres) == (1, 1)


def test_mark_stores_the_exact_response(shop, key):
    reference = "5 € \\x41 ' :claim $1 %s ?"
    response = send(shop, order(reference), key.claim(lease=0))
    assert json.loads(response.body)["reference"] == reference
    replay = key.own()
    assert (replay.status, replay.body) == (201, response.body)


def test_a_revoked_attempt_has_no_effect(postgres, shop, key):
    revoked = key.claim(lease=0)
    key.claim()
    assert send(shop, order("book"), revoked).status == 500
    assert payments_and_jobs(postgres) == (0, 0)


def test_a_failed_commit_leaves_neither_a_2xx_nor_a_mark(postgres, shop, key):
    at_commit(postgres, "RAISE serialization_failure")
    assert send(shop, order("book"), key.claim(lease=0)).status == 500
    assert (payments_and_jobs(postgres), key.claim().result) == ((0, 0), "claimed")


@pytest.mark.needs("curl")
def test_verification_steps_of_the_guide_pass(postgres, shop):
    def output_of(command):
        return subprocess.check_output(command.replace("8080", str(sidecar.port)), shell=True, text=True,
                                       env={"PATH": os.environ["PATH"],
                                            "DATABASE_URL": postgres.url("postgres")})

    keyless, keyed, query = Section("exactly-once", "Verify the setup").commands
    with ExactlyOnceSidecar(shop, postgres) as sidecar:
        assert output_of(keyless).startswith("HTTP/1.1 400")
        assert output_of(keyed).startswith("HTTP/1.1 201")
        assert "Idempotent-Replayed: true" in output_of(keyed)
        assert re.search(r"t +\| f", output_of(query))
    assert payments_and_jobs(postgres) == (1, 1)


@pytest.mark.nightly
@pytest.mark.realtime
@NEEDS["rails"]
def test_a_format_of_rails_shares_the_entry_of_its_path(postgres):
    with FrameworkShop("rails", postgres) as rails, ExactlyOnceSidecar(rails, postgres) as sidecar:
        problem_of(post(sidecar, None, "/pay.json", order("book"), fields=JSON), 400, "missing")
        first, retry = [post(sidecar, "k", "/pay.json", order("book"), fields=JSON) for _ in range(2)]
        assert (first.status, retry.status, retry.one("idempotent-replayed")) == (201, 201, b"true")


@pytest.mark.nightly
@pytest.mark.realtime
@pytest.mark.parametrize("framework", FRAMEWORKS)
def test_each_sample_app_passes_the_audit_under_kills(postgres, framework, report):
    payments, faults = pay_under_kills(FrameworkShop(framework, postgres), postgres, repeats=True,
                                       two_callers=True)
    receipts = receipts_of(postgres)
    assert not audit(payments, receipts, {}, faults, exactly_once=True)
    assert payments_and_jobs(postgres) == (len(receipts), len(receipts))
    report.append(f"{framework}: {len(payments)} payments and {len(faults)} kills pass the audit")


@pytest.mark.nightly
@pytest.mark.realtime
@NEEDS["django"]
def test_sample_app_without_its_mark_fails_the_audit(postgres):
    unmarked = FrameworkShop("django", postgres).changed("        mark(request, response)\n", "")
    payments, faults = pay_under_kills(unmarked, postgres)
    assert "took effect 2 times" in str(audit(payments, receipts_of(postgres), {}, faults, exactly_once=True))


@pytest.mark.nightly
@pytest.mark.realtime
@NEEDS["django"]
def test_demo_duplicates_payments_only_without_outrider(report):
    output = subprocess.check_output([SOURCE / "scripts/lib/demo-crash"], text=True)
    report.append(output)
    assert re.search(r"^nothing +\d+ +[1-9].*\noutrider run --exactly-once /pay +\d+ +0 +0 +0$", output, re.M)


# Each program runs a migration of two steps: the guide's STEP, and the SQL in the variable NEXT.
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
    "SQLAlchemy": ([sys.executable], "py", """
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
    if err != nil { panic(err) }
    if _, err := tx.Exec(os.Getenv("NEXT")); err != nil { panic(err) }
    tx.Commit()
}""")}


@pytest.mark.nightly
@pytest.mark.realtime
@pytest.mark.parametrize("tool", [pytest.param(tool, marks=pytest.mark.needs(command[0]))
                                  for tool, (command, _, _) in MIGRATIONS.items()])
def test_the_schema_is_one_step_of_a_migration(postgres, tool, tmp_path):
    command, extension, program = MIGRATIONS[tool]
    step, _ = blocks_of_tab(tool)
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


SPRING = """
import org.springframework.core.io.FileSystemResource;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.*;
import org.springframework.jdbc.datasource.init.*;
import org.springframework.transaction.support.TransactionTemplate;
class Shop {
    public static void main(String[] words) {
        String claim = words[1], receipt = "paid";
        var source = new DriverManagerDataSource(words[0]);
        var script = new ResourceDatabasePopulator(new FileSystemResource(words[2]));
        script.%s;
        script.execute(source);
        var jdbc = new JdbcTemplate(source);
        new TransactionTemplate(new DataSourceTransactionManager(source)).execute(status -> {
            jdbc.update("CREATE TABLE booking ()");
            return jdbc.%s;
        });
    }
}"""
JARS = [f"/usr/share/java/{name}.jar" for name in
        ("spring3-core", "spring3-beans", "spring3-jdbc", "spring3-transaction", "commons-logging",
         "postgresql")]


@pytest.mark.nightly
@pytest.mark.realtime
@pytest.mark.needs("java")
@pytest.mark.skipif(not all(map(os.path.exists, JARS)), reason="run scripts/setup nightly")
def test_spring_applies_the_schema_and_marks(tmp_path):
    text = Section("exactly-once", "Add the mark to your handler").text
    mark, separator = re.findall(r"`((?:queryForList|setSeparator)\(.*?)`", text)
    (tmp_path / "Shop.java").write_text(SPRING % (separator, mark))
    with Postgres() as server, contextlib.closing(server.connect("sidecar")) as connection:
        key = Key(connection, "fence")
        url = f"jdbc:postgresql://127.0.0.1:{server.port}/shop?user=postgres"
        subprocess.run(["java", "-cp", ":".join(JARS), tmp_path / "Shop.java", url,
                        key.claim(lease=0).fence,
                        SCHEMA], check=True)
        assert key.own().body == b"paid"
