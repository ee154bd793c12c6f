"""Runs the shops of examples/frameworks, and kills them under load. `scripts/demo crash` uses this too."""
import collections
import contextlib
import json
import os
import random
import shlex
import shutil
import signal
import subprocess
import sys

from harness import SEED, Process, accepts, clock, free_port, node_environment
from harness.built import SOURCE
from harness.idempotency.keyed import post_bytes
from harness.payments.audit import SERVED_WITHIN, Outage
from harness.payments.payers import Payers
from harness.guide_text import Section
from harness.sidecar import Sidecar, wait_until

EXAMPLES = SOURCE / "examples/frameworks"
JSON = [("Content-Type", "application/json")]
GO = {"GO111MODULE": "off", "GOPATH": "/usr/share/gocode", "GOFLAGS": "", "CGO_ENABLED": "0"}
COMMIT_SECONDS = 0.05


def create_tables(postgres):
    postgres.sql("DROP TABLE IF EXISTS intents, mail_jobs, payments; GRANT CREATE ON SCHEMA public TO app")
    postgres.sql((EXAMPLES / "shop.sql").read_text(), user="app")
    postgres.sql("DELETE FROM outrider.keys")


class FrameworkShop(Process):
    """Runs a copy of the example, because some frameworks write into their directory."""

    def __init__(self, framework, postgres, **environment):
        self.name = framework
        super().__init__()
        self.port = free_port()
        self.environment = {"PORT": self.port, "DATABASE_URL": postgres.url("app"), "PGSSLMODE": "disable",
                            **environment}
        shutil.copytree(EXAMPLES / framework, self.directory, dirs_exist_ok=True)
        if framework == "express":
            self.environment.update(node_environment("sequelize", "nightly"))
        if framework == "go":
            subprocess.run(["go", "build", "-o", "shop"], cwd=self.directory, env=os.environ | GO, check=True)

    def changed(self, old, new):
        """Replaces a string in the copied source of a Python shop. Call it before start()."""
        source = self.directory / "shop.py"
        assert old in source.read_text()
        source.write_text(source.read_text().replace(old, new))
        return self

    def command(self):
        address = f"127.0.0.1:{self.port}"
        program = {"django": ["gunicorn", "--threads", "8", "--bind", address, "shop"],
                   "rails": ["puma", "--bind", f"tcp://{address}"],
                   "express": ["node", "shop.js"],
                   "fastapi": [sys.executable, "-m", "uvicorn", "--port", str(self.port), "shop:app"],
                   "go": ["./shop"]}[self.name]
        return ["env", *(f"{name}={value}" for name, value in self.environment.items()), *program]

    def ready(self):
        return accepts(self.port)

    def kill(self):
        super().kill()
        wait_until(lambda: not accepts(self.port), what="the end of the shop's workers")

    def stop(self):
        self.kill()
        shutil.rmtree(self.directory, ignore_errors=True)


class ExactlyOnceSidecar(Sidecar):
    """Runs the guide's command. If `exactly_once` is given, those words replace the option --exactly-once."""

    def __init__(self, shop, postgres, exactly_once=None):
        super().__init__("")
        command = Section("exactly-once", "Turn on exactly-once routes").commands[0]
        self.words = shlex.split(command.replace("3000", str(shop.port)))[1:]
        if exactly_once is not None:
            self.words[self.words.index("--exactly-once"):] = exactly_once
        self.url = postgres.url()

    def command(self):
        return ["env", f"DATABASE_URL={self.url}", self.program, *self.words, "--listen", str(self.port),
                "--admin", str(self.admin_port)]

    def stop(self):
        # SIGTERM alone would wait for the default drain.delay.
        if self.alive():
            self.signal(signal.SIGINT)
            self.wait()
        super().stop()


def order(reference, amount=5):
    return json.dumps({"reference": reference, "amount": amount}).encode()


def request_for(payment):
    body = order(payment.key, 0 if payment.declined else 5)
    fields = JSON + ([("Authorization", payment.caller)] if payment.caller else [])
    return post_bytes(payment.idempotency_key, "/pay", body, fields=fields, last=True)


def at_commit(postgres, statement):
    """Runs a statement of PL/pgSQL inside the commit of each payment."""
    postgres.sql("CREATE OR REPLACE FUNCTION at_commit() RETURNS trigger LANGUAGE plpgsql "
                 f"AS $$ BEGIN {statement}; RETURN NULL; END $$;"
                 "CREATE CONSTRAINT TRIGGER at_commit AFTER INSERT ON payments INITIALLY DEFERRED "
                 "FOR EACH ROW EXECUTE FUNCTION at_commit()")


def pay_under_kills(shop, postgres, is_exactly_once=True, kills=6, request=request_for, decline_status=422,
                    **habits):
    """Starts the shop, and sends payments while killing processes. Returns the payments and the faults, as
    audit() takes them. `habits` is passed to Payers."""
    def is_committing():
        return postgres.sql("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'")

    def booked():
        return postgres.sql("SELECT count(*) FROM payments")[0][0]

    create_tables(postgres)
    # A kill during a commit leaves a committed payment without a response, which is the hardest case.
    at_commit(postgres, f"PERFORM pg_sleep({COMMIT_SECONDS})")
    rng, faults = random.Random(SEED), []
    with contextlib.ExitStack() as stack:
        replica = [stack.enter_context(shop)]
        if is_exactly_once:
            replica.append(stack.enter_context(ExactlyOnceSidecar(replica[0], postgres)))
        payers = stack.enter_context(Payers([replica[-1].port], rate=10, impatient=0, request=request,
                                            decline_status=decline_status, **habits))
        for number in range(kills):
            goal = booked() + rng.randint(5, 20)
            payers.burst(30)
            wait_until(lambda: booked() >= goal and is_committing(), what="payments in flight")
            # Take turns killing both processes, only the process that clients connect to, and only the shop.
            began, victims = clock.now(), (replica, replica[-1:], replica[:1])[number % 3]
            for process in reversed(victims):
                process.kill()
            for process in victims:
                process.start()
            faults.append(Outage("kill -9", began, clock.now()))
        return payers.finish(SERVED_WITHIN), faults


def receipts_of(postgres):
    receipts = collections.defaultdict(list)
    for number, reference in postgres.sql("SELECT id, reference FROM payments"):
        receipts[reference].append({"id": number, "reference": reference})
    return receipts
