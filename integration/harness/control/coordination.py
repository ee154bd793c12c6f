"""Clusters that serve etcd's v3 API over HTTP, and a client built on http.client.

EtcdCluster runs Debian's etcd-server and OutriderCluster runs `outrider control`, each as three processes on
loopback. Both must behave alike, so tests take either one.
"""
import base64
import functools
import http.client
import json
import os
import re
import shutil
import signal
import subprocess
from email.utils import parsedate_to_datetime

from harness import Process, free_port
from harness.built import PROGRAM
from harness.clock import DEADLINE
from harness.control.control_plane import token_field
from harness.sidecar import run, wait_until

ALL = b"\0"


def b64(data):
    return base64.b64encode(data.encode() if isinstance(data, str) else data).decode()


def plain(text):
    return base64.b64decode(text).decode("latin-1")


def prefix_end(prefix):
    return prefix[:-1] + chr(ord(prefix[-1]) + 1)


def key(name, end=None, **more):
    """Returns the part of a request that names a key or a range."""
    return {"key": b64(name), **({} if end is None else {"range_end": b64(end)}), **more}


def under(prefix, **more):
    return key(prefix, prefix_end(prefix), **more)


def put(name, value="", **more):
    return {"key": b64(name), **({"value": b64(value)} if value else {}), **more}


def compare(name, target, result, end=None, **union):
    return key(name, end, target=target, result=result, **union)


class Stream:
    """A streaming response with one JSON message per line."""

    def __init__(self, port, path, body, timeout=DEADLINE):
        text = body if isinstance(body, str) else json.dumps(body)
        self.connection = http.client.HTTPConnection("127.0.0.1", port, timeout=timeout)
        self.connection.connect()
        # Keep a reference to the socket. http.client drops its own reference if the server announces that it
        # will close the connection after this response.
        self.socket = self.connection.sock
        self.connection.request("POST", path, body=text)
        self.response = self.connection.getresponse()
        assert self.response.status == 200, self.response.read()

    def line(self):
        """Returns the next message's result, or None at the end of the stream."""
        text = self.response.readline()
        return json.loads(text)["result"] if text else None

    def events(self, count):
        """Reads `count` events and returns them as (type, key, value, mod_revision)."""
        found = []
        while len(found) < count:
            for event in self.line().get("events", ()):
                kv = event["kv"]
                found.append((event.get("type", "PUT"), plain(kv["key"]), plain(kv.get("value", "")),
                              int(kv["mod_revision"])))
        assert len(found) == count, found
        return found

    def silent(self, timeout=0.3):
        """Returns True if nothing arrives within the timeout. A slow machine cannot cause a false failure."""
        self.socket.settimeout(timeout)
        try:
            return self.response.readline() == b"never"
        except TimeoutError:
            return True
        finally:
            self.socket.settimeout(DEADLINE)

    def close(self):
        self.response.close()
        self.connection.close()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()


class Member(Process):
    """One process of a cluster. The cluster supplies its command line."""

    def __init__(self, name, cluster):
        self.name = f"{cluster.kind}-{name}"
        super().__init__()
        self.member_name = name
        self.cluster = cluster
        self.port = free_port()
        self.peer_port = free_port()

    def command(self):
        return self.cluster.member_command(self)

    def ready(self):
        return True  # Cluster.start waits for a majority


class Cluster:
    kind = "none"
    api_version = (3, 4)  # the etcd version whose gateway this cluster behaves like

    def __init__(self, size=3, secret=None):
        self.secret = secret
        self.members = [Member(f"m{i}", self) for i in range(size)]
        self.turn = 0

    def member_command(self, member):
        raise NotImplementedError

    def start(self):
        for member in self.members:
            member.start()
        for member in self.members:
            wait_until(functools.partial(self.serves, member), DEADLINE, f"{member.name} serving")
        return self

    def serves(self, member):
        assert member.alive(), member.log()
        try:
            return self.ask("/v3/kv/range", key("x"), member)[0] == 200
        except OSError:
            return False

    def stop(self):
        for member in self.members:
            member.kill()
            shutil.rmtree(member.directory, ignore_errors=True)

    def __enter__(self):
        return self.start()

    def __exit__(self, *_):
        self.stop()

    @property
    def ports(self):
        return [member.port for member in self.members]

    @property
    def endpoints(self):
        return ",".join(f"127.0.0.1:{port}" for port in self.ports)

    def next_member(self):
        """Returns the members in rotation, so that a write and the next read go to different members."""
        self.turn += 1
        return self.members[self.turn % len(self.members)]

    def ask(self, path, body, member=None, method="POST", timeout=DEADLINE):
        """Returns the status and the body, parsed if it is JSON."""
        text = body if isinstance(body, str) else json.dumps(body)
        connection = http.client.HTTPConnection("127.0.0.1", (member or self.next_member()).port,
                                                timeout=timeout)
        try:
            connection.request(method, path, text, token_field(self.secret) if self.secret else {})
            response = connection.getresponse()
            assert parsedate_to_datetime(response.headers["Date"]), path
            raw = response.read().decode()
            # http.client reads etcd's trailers as part of an error's body.
            raw = raw.split("Grpc-Trailer-", 1)[0]
            kind = response.headers.get("Content-Type", "")
            return response.status, json.loads(raw) if kind.startswith("application/json") else raw
        finally:
            connection.close()

    def ok(self, path, body, member=None):
        """Returns the response to a call that must succeed."""
        status, response = self.ask(path, body, member)
        assert status == 200, (path, body, status, response)
        return response

    def body(self, path, body, member=None):
        """Like `ok`, but checks and removes the response's "header". The numbers in that header must be
        positive and encoded as strings."""
        response = self.ok(path, body, member)
        header = response.pop("header")
        for name in ("cluster_id", "member_id", "revision", "raft_term"):
            assert isinstance(header[name], str) and int(header[name]) > 0, header
        return response

    def revision(self):
        return int(self.ok("/v3/kv/range", key("x", count_only=True))["header"]["revision"])

    def put(self, name, value="", **more):
        """Returns the revision of the write."""
        return int(self.ok("/v3/kv/put", put(name, value, **more))["header"]["revision"])

    def get(self, name):
        kvs = self.ok("/v3/kv/range", key(name)).get("kvs", [])
        return plain(kvs[0].get("value", "")) if kvs else None

    def keys(self, body):
        return [plain(kv["key"]) for kv in self.ok("/v3/kv/range", body).get("kvs", [])]

    def refused(self, path, body, status, code, text):
        """Asserts that the call fails with etcd's message, in the JSON gateway's format."""
        response = self.ask(path, body)
        expected = (status, {"error": text, "message": text, "code": code})
        if self.api_version >= (3, 5):
            # The newer gateway has no "error" field, and maps FAILED_PRECONDITION to 400.
            expected = (400 if status == 412 else status, {"message": text, "code": code})
        assert response == expected, (path, body, response)

    def watch(self, create, *more, member=None):
        """Opens a watch. `more` holds further messages for the same request."""
        text = json.dumps({"create_request": create}) + "".join(json.dumps(message) for message in more)
        return Stream((member or self.next_member()).port, "/v3/watch", text)

    def leader(self):
        """Returns the leader's index."""
        def leads(member):
            status = self.ok("/v3/maintenance/status", {}, member)
            return status.get("leader") == status["header"]["member_id"]
        return wait_until(lambda: [i for i, member in enumerate(self.members)
                                   if member.alive() and leads(member)], DEADLINE, "a leader")[0]

    def kill(self, index):
        member = self.members[index]
        os.killpg(member.child.pid, signal.SIGKILL)
        member.child.wait(DEADLINE)

    def restart(self, index):
        member = self.members[index]
        member.start()
        wait_until(functools.partial(self.serves, member), DEADLINE, f"{member.name} serving again")


class EtcdCluster(Cluster):
    kind = "etcd"

    @functools.cached_property
    def api_version(self):
        text = subprocess.run(["etcd", "--version"], capture_output=True, text=True, check=True).stdout
        return tuple(int(part) for part in re.match(r"etcd Version: (\d+)\.(\d+)", text).groups())

    def member_command(self, member):
        client, peer = (f"http://127.0.0.1:{port}" for port in (member.port, member.peer_port))
        peers = ",".join(f"{other.member_name}=http://127.0.0.1:{other.peer_port}" for other in self.members)
        return ["etcd", "--name", member.member_name, "--data-dir", str(member.directory / "data"),
                "--listen-client-urls", client, "--advertise-client-urls", client, "--listen-peer-urls", peer,
                "--initial-advertise-peer-urls", peer, "--initial-cluster", peers,
                "--heartbeat-interval", "100", "--election-timeout", "1000"]


class OutriderCluster(Cluster):
    kind = "outrider"

    def member_command(self, member):
        peers = ", ".join(f'{other.member_name} = "127.0.0.1:{other.peer_port}"' for other in self.members)
        config = member.directory / "control.toml"
        config.write_text(f"""\
[control]
name = "{member.member_name}"
data = "{member.directory / 'data'}"
api_listen = "127.0.0.1:{member.port}"
peer_listen = "127.0.0.1:{member.peer_port}"
peers = {{ {peers} }}
""" + (f'secret = "{self.secret}"\n' if self.secret else ""))
        return [PROGRAM, "control", "-c", str(config)]


KINDS = {kind.kind: kind for kind in (EtcdCluster, OutriderCluster)}


def ctl(cluster, *arguments, endpoints=None, **options):
    return run("ctl", "--endpoints", endpoints or cluster.endpoints, *arguments, **options)
