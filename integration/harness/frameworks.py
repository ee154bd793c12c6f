"""Runs the shops of examples/frameworks, and kills them under load. `scripts/demo crash` uses this too."""
import collections
import contextlib
import json
import os
import random
import shutil
import subprocess
import sys

from harness import SEED, Process, accepts, clock, free_port, node_environment
from harness.audit import SERVED_WITHIN, Outage
from harness.built import SOURCE
from harness.keyed import post_bytes
from harness.payers import Payers
from harness.sidecar import Sidecar, wait_until

EXAMPLES = SOURCE / "examples/frameworks"
JSON = [("Content-Type", "application/json")]
GO = {"GO111MODULE": "off", "GOPATH": "/usr/share/gocode", "GOFLAGS": "", "CGO_ENABLED": "0"}


def create_tables(postgres):
    postgres.sql("DROP TABLE IF EXISTS orders, payments; GRANT CREATE ON SCHEMA public TO app")
    postgres.sql((EXAMPLES / "shop.sql").read_text(), user="app")


class Shop(Process):
    """Runs a copy of the example, because some frameworks write into their folder."""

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


class FencedSidecar(Sidecar):
    def __init__(self, shop, postgres):
        super().__init__("")
        self.options = ["--to", str(shop.port), "--service", "shop", "--keys", postgres.url(), "--fence"]

    def command(self):
        return [self.program, "run", *self.options, "--listen", str(self.port),
                "--admin", str(self.admin_port)]


def order(reference, card="valid", item="book"):
    return json.dumps({"reference": reference, "card": card, "item": item}).encode()


def request_for(payment):
    body = order(payment.key, "expired" if payment.declined else "valid")
    return post_bytes(payment.key, "/payments", body, fields=JSON, last=True)


def pay_under_kills(framework, postgres, fenced, kills=6):
    """Returns the payments, their receipts in the database, and the faults, as audit() takes them."""
    def booked():
        return postgres.sql("SELECT count(*) FROM payments")[0][0]

    create_tables(postgres)
    postgres.sql("DELETE FROM outrider.keys")
    rng, faults = random.Random(SEED), []
    with contextlib.ExitStack() as stack:
        replica = [stack.enter_context(Shop(framework, postgres))]
        if fenced:
            replica.append(stack.enter_context(FencedSidecar(replica[0], postgres)))
        payers = stack.enter_context(Payers([replica[-1].port], rate=10, impatient=0, request=request_for))
        for number in range(kills):
            goal = booked() + rng.randint(5, 20)
            payers.burst(30)
            wait_until(lambda: booked() >= goal, what="payments in flight")
            # The kills take turns: both processes, only the front one, only the shop.
            began, victims = clock.now(), (replica, replica[-1:], replica[:1])[number % 3]
            for process in reversed(victims):
                process.kill()
            for process in victims:
                process.start()
            faults.append(Outage("kill -9", began, clock.now()))
        payments = payers.finish(SERVED_WITHIN)

    receipts = collections.defaultdict(list)
    for number, reference in postgres.sql("SELECT id, reference FROM payments"):
        receipts[reference].append({"id": number, "reference": reference})
    return payments, receipts, faults
