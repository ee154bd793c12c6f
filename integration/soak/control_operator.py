"""Adds a simulated operator to the faults of control_view.py. The operator takes these steps in any order:

  backup   saves a backup under load, often while the first endpoint is cut off
  restore  restores any earlier backup, often while one node keeps running with its old data
  rescue   kills all nodes, backs up the data directories of two, and restores the more recent backup
  move     gives a node a new address, and does not update the other nodes' config files
  replace  removes a node with its data, and adds an empty one

A restore breaks the single order of writes that control_view.py checks. Instead, each write has its own key,
and these rules must hold:

  * Every node has each acknowledged write, unless the operator restored a backup that began before the write.
  * A restored cluster has a new id, and revisions above all earlier ones.
  * No node exits by itself, and no log message advises discarding a node's data. The operator never starts
    a node whose data is lost, so such advice would be wrong.
"""
import contextlib
import itertools
import json
import random
import re
import shutil
import threading

from harness import clock, free_port
from harness.clock import DEADLINE
from harness.control.control_plane import Refused, ctl_at, proposed_revision, text
from harness.control.control_clients import History
from harness.control.control_history import Call
from harness.control.control_torture import Killer, World, names
from harness.sidecar import wait_until

STEPS = ("backup", "restore", "rescue", "move", "replace")
HARMFUL_ADVICE = re.compile(r"^.*(?:empty directory|empty the|delete /|lost its data|has no data).*", re.M)


def eventually(call, what):
    """Retries a call that may fail during an election, until its result is true."""
    def attempt():
        with contextlib.suppress(OSError, Refused):
            return call()
    return wait_until(attempt, DEADLINE, what, 0.1)


class Operator(Killer):
    def __init__(self, world, history, options):
        super().__init__(world, history, options)
        self.nodes, self.relay = world.nodes, world.control_plane.relay
        self.save_options = ["--stale"] * (options.broken == "stale")
        self.files = (self.nodes[0].directory / f"{number}.snap" for number in itertools.count())
        self.backups = []  # (file, keys that it must have)
        self.cluster = self.nodes[0].status()["header"]["cluster_id"]
        self.keys = {self.cluster: []}  # cluster ID -> keys that the cluster must have
        self.former = set()  # IDs of earlier clusters

    def write(self, client, stop):
        """Runs on a client's thread."""
        rng = random.Random(client)
        for number in itertools.takewhile(lambda _: not stop.wait(0.02), itertools.count()):
            node, key = rng.choice(self.nodes), f"k/{client}.{number}"
            call = Call(client, node.node_name, "write", clock.now(), {key: ""})
            with contextlib.suppress(OSError, Refused):
                header = node.call("/kv/put", {"key": text(key)}, timeout=1)["header"]
                self.keys.setdefault(header["cluster_id"], []).append(key)
                call.outcome, call.ended, call.revision = "ok", clock.now(), int(header["revision"])
            self.history.add(call)

    def verify(self):
        wanted = set(self.keys[self.cluster])
        for node in self.nodes:
            lost = wanted - set(eventually(lambda: node.range("k/", range_end=text("k0")), "a read"))
            assert not lost, f"{node.node_name} lacks acknowledged writes: {sorted(lost)[:5]} of {len(lost)}"
            assert not (advice := HARMFUL_ADVICE.search(node.log(None))), advice[0]

    def backup(self):
        order = self.rng.sample(self.nodes, 3)
        if self.rng.random() < 0.5:
            self.relay.isolate(order[0].node_name)
            self.progress()
        file, wanted = next(self.files), list(self.keys[self.cluster])
        said = eventually(lambda: ctl_at(order, "--json", "snapshot", "save", file,
                                         *self.save_options).stdout, "a backup")
        self.relay.heal()
        assert json.loads(said)["keys"] >= len(wanted), f"{said} lacks acknowledged writes"
        self.backups.append((file, wanted))
        return names(order)

    def restore(self):
        if not self.backups:
            self.backup()
        self.verify()
        return self._restore(*self.rng.choice(self.backups))

    def rescue(self):
        for node in self.nodes:
            node.kill()
        saved = []
        for node in self.rng.sample(self.nodes, 2):
            if node.disk:
                node.disk.power_loss(self.rng)
            done = ctl_at([node], "--json", "snapshot", "save", next(self.files), "--data", node.data)
            assert done.returncode == 0, done
            saved.append(json.loads(done.stdout))
        best = max(saved, key=lambda status: (status["term"], status["applied_index"]))
        self.backups.append((best["file"], list(self.keys[self.cluster])))
        return self._restore(*self.backups[-1])

    def _restore(self, file, wanted):
        revision = proposed_revision(file)
        assert revision > max(call.revision or 0 for call in list(self.history.calls))
        order, late = self.rng.sample(self.nodes, 3), self.rng.randrange(2)
        for group in order[late:], order[:late]:
            for node in group:
                node.settings["peers"] = self.relay.peers
                node.restore(file, revision)
                self._renew_disk(node)
            for node in order:
                if not node.alive():
                    node.start()
            self.world.control_plane.leader(among=order[late:])
        header = order[0].status()["header"]
        self.former.add(self.cluster)
        self.cluster = header["cluster_id"]
        assert self.cluster not in self.former and int(header["revision"]) >= revision
        self.keys.setdefault(self.cluster, []).extend(wanted)
        self.verify()
        return f"{file}, late: {names(order[:late])}"

    def _renew_disk(self, node):
        """Tells a faulty disk that the operator has replaced its files and synced them."""
        if node.disk:
            node.disk.absorb()
            node.disk.close()
            node.put_on_faulty_disk()
            node.disk.before_start()
            node.disk.virtual.sync_all()

    def _members(self, through):
        """Returns the members by their address. Reads a key first, which makes the node catch up, so that its
        member list is current."""
        through.range("k/")
        return {member["peerURLs"][0].removeprefix("http://"): member
                for member in through.call("/cluster/member/list")["members"]}

    def _change(self, others, words, has_effect):
        """Changes the membership. After an unknown outcome, checks the member list and tries again, as an
        operator would."""
        eventually(lambda: has_effect(self._members(others[0]))
                   or ctl_at(others, "member", *words).returncode == 0, f"member {words}")

    def _stop_one(self):
        """Returns the stopped node, its id, and the other nodes."""
        self.verify()
        node, *others = self.rng.sample(self.nodes, 3)
        member = node.status()["header"]["member_id"]
        self.rng.choice([node.kill, node.stop_keeping_data])()
        return node, member, others

    def move(self):
        node, member, others = self._stop_one()
        self.relay.move(node.node_name, free_port())
        address = self.relay.peers[node.node_name]
        self._change(others, ["update", member, address], lambda members: address in members)
        node.settings["peers"] = self.relay.peers
        node.start()
        return node.node_name

    def replace(self):
        node, member, others = self._stop_one()
        address = self.relay.peers[node.node_name]
        self._change(others, ["remove", member], lambda members: address not in members)
        self._change(others, ["add", address], lambda members: address in members)
        shutil.rmtree(node.data)
        self._renew_disk(node)
        node.settings.update(peers=self.relay.peers, join=True)
        node.start()
        eventually(lambda: not self._members(others[0])[address].get("isLearner"), "a new voter")
        return node.node_name


def check(options, torture):
    """Returns a summary and the violations, as control_view.check() does. `torture` injects the faults."""
    with World([*options.faults, "partition"], options.seed) as world:
        history, stop = History(), threading.Event()
        operator = Operator(world, history, options)
        clients = [threading.Thread(target=operator.write, args=(number, stop), daemon=True)
                   for number in range(options.clients)]
        for client in clients:
            client.start()
        found = torture(world, history, operator, options)
        stop.set()
        for client in clients:
            client.join(DEADLINE)
        try:
            if not found:
                operator.verify()
        except AssertionError as error:
            found.append(str(error))
        return {"seed": options.seed, **operator.strikes, "acknowledged": history.acknowledged,
                "longest without a write": round(history.longest, 2),
                "in": operator.during(history)}, found + world.ended
