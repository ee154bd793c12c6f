"""Follows docs/webhooks.md, with real receivers behind the guide's config files and the
senders' own libraries."""
import base64
import contextlib
import hmac
import json
import pathlib
import re
import shutil
import subprocess
import urllib.parse

import pytest

from harness import PortServer, node_environment
from harness.clock import DEADLINE
from harness.sidecar import Sidecar, wait_until

pytestmark = [pytest.mark.nightly, pytest.mark.realtime]

HERE = pathlib.Path(__file__).parent
PAGE = (HERE.parents[1] / "docs/webhooks.md").read_text()
SECRET = "whsec_" + base64.b64encode(b"a secret of the test").decode()


def section(title):
    return PAGE.split(f"\n### {title}\n")[1].split("\n##")[0]


def block(title, language):
    return re.search(rf"```{language}\n(.*?)```", section(title), re.S).group(1)


def linked(title, suffix):
    """Returns the text of the one example with this suffix that a section links to."""
    (path,) = re.findall(rf"\(\.\./(examples/\S+\.{suffix})\)", section(title))
    return (HERE.parents[1] / path).read_text()


def config_of(title):
    """Returns a sender's config file. A section without one lists the lines that differ from Stripe's."""
    if "```toml" in section(title):
        return block(title, "toml")
    if ".toml)" in section(title):
        return linked(title, "toml")
    text = block("Stripe", "toml")
    for line, name in re.findall(r"(?m)^    ((\w+) = .*)$", section(title)):
        text, count = re.subn(rf"(?m)^{name} = .*$", line, text)
        assert count == 1, line
    return text


class Receiver(PortServer):
    name = "receiver"


class NodeReceiver(Receiver):
    def __init__(self, title, package):
        self.environment = {**node_environment(package), "SECRET": SECRET}
        super().__init__()
        (self.directory / "receiver.js").write_text(linked(title, "js").replace("3000", str(self.port)))

    def command(self):
        return ["env", *map("=".join, self.environment.items()), "node", "receiver.js"]

    def booked(self):
        return re.findall(r"^booked (.*)$", self.log(), re.M)


class DebianWebhook(Receiver):
    def __init__(self, hooks):
        if shutil.which("webhook") is None:
            pytest.skip("Debian's webhook is not installed (scripts/setup ci)")
        super().__init__()
        (self.directory / "hooks.json").write_text(hooks)
        (self.directory / "runs").touch()
        (self.directory / "deploy").write_text("#!/bin/sh\n[ ! -e broken ] && echo >>runs && echo booked\n")
        (self.directory / "deploy").chmod(0o755)

    def command(self):
        return ["webhook", "-ip", "127.0.0.1", "-port", str(self.port), "-hooks", "hooks.json"]

    def runs(self):
        return len((self.directory / "runs").read_text())


@contextlib.contextmanager
def guide(title, receiver):
    text = config_of(title).replace(":3000", f":{receiver.port}")
    with receiver, Sidecar("", listeners=lambda made: text.replace(":8080", f":{made.port}")) as sidecar:
        yield sidecar


def send(sidecar, path, delivery, without=None, **replaced):
    fields = [(name, value) for name, value in {**delivery["headers"], **replaced}.items() if name != without]
    return sidecar.get(path, fields=fields, method="POST", body=delivery["body"].encode())


def assert_booked_once(sidecar, path, first, retry, signature):
    assert send(sidecar, path, first, without=signature).status >= 400
    forged = first["headers"][signature][:-8] + "00000000"
    assert send(sidecar, path, first, **{signature: forged}).status >= 400
    accepted = send(sidecar, path, first)
    assert (accepted.status, accepted.body.strip()) == (200, b"booked")
    for again in send(sidecar, path, retry), send(sidecar, path, retry, without=signature):
        assert (again.status, again.body, again.one("idempotent-replayed")) == (200, b"", b"true")


@pytest.mark.parametrize("title, package, sender, path, signature", [
    ("Stripe", "stripe", "stripe", "/hooks/stripe", "stripe-signature"),
    ("Standard Webhooks", "standardwebhooks", "standard", "/hooks/standard", "webhook-signature"),
    ("CloudEvents", "cloudevents", "cloudevents", "/events", "authorization")])
def test_each_event_is_committed_once(title, package, sender, path, signature):
    receiver = NodeReceiver(title, package)
    events = json.loads(subprocess.run(["node", HERE / "webhook_deliveries.js", sender, SECRET], check=True,
                                       env=node_environment(package), capture_output=True,
                                       timeout=DEADLINE).stdout)
    with guide(title, receiver) as sidecar:
        for first, retry in events.values():
            assert first != retry
            assert_booked_once(sidecar, path, first, retry, signature)
        wait_until(lambda: len(receiver.booked()) >= len(events))
        assert receiver.booked() == list(events)


def from_github(guid, form=False):
    body = '{"ref":"refs/heads/main"}'
    if form:
        body = urllib.parse.urlencode({"payload": body})
    signature = "sha256=" + hmac.new(b"your secret", body.encode(), "sha256").hexdigest()
    return {"body": body,
            "headers": {"content-type": "application/" + ("x-www-form-urlencoded" if form else "json"),
                        "x-github-delivery": guid, "x-hub-signature-256": signature}}


def test_github_webhook():
    receiver = DebianWebhook(block("GitHub", "json"))
    with guide("GitHub", receiver) as sidecar:
        (receiver.directory / "broken").touch()
        assert send(sidecar, "/hooks/deploy", from_github("a")).status == 500
        (receiver.directory / "broken").unlink()
        for delivery in from_github("a"), from_github("b", form=True):
            assert_booked_once(sidecar, "/hooks/deploy", delivery, delivery, "x-hub-signature-256")
        assert receiver.runs() == 2


def test_the_default_of_debians_webhook_lets_an_unsigned_delivery_take_the_key():
    (hook,) = json.loads(block("GitHub", "json"))
    del hook["trigger-rule-mismatch-http-response-code"]
    receiver = DebianWebhook(json.dumps([hook]))
    with guide("GitHub", receiver) as sidecar:
        assert send(sidecar, "/hooks/deploy", from_github("a"), without="x-hub-signature-256").status == 200
        assert send(sidecar, "/hooks/deploy", from_github("a")).one("idempotent-replayed")
        assert receiver.runs() == 0
