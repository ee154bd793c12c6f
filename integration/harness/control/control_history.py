"""Checks that a single order of all writes explains every response that the clients saw. It does no I/O.

The order comes from the cluster itself, through a watch from the first revision. If the cluster is
linearizable, every response agrees with that order:

  * If a write was acknowledged with revision r, then revision r contains exactly that write's changes.
  * No write takes effect twice.
  * A write that was definitely refused does not appear. A write without a response may appear.
  * A read returns the state at the revision that its response names, including whole ranges.
  * A comparison in a transaction uses the state before that transaction.
  * A linearizable read returns a revision at least as high as any that was observed before the read began.
    A write that took effect has a higher revision than any that was observed before the write began.
    Serializable reads and watches may lag, but the revisions that they return also count as observed.
  * A watch delivers each revision once, in order, with all its changes.

The revisions already give the order, so the check does not have to search for one. It costs about as much as
a sort.
"""
import bisect
import collections
import dataclasses

WRITES = ("write", "cas")
FIRST_REVISION = 2  # an empty key space has revision 1


@dataclasses.dataclass(slots=True)
class Call:
    """One call of a client. `kind` is write, cas (compare-and-swap), read or serializable.

    `changes` maps keys to values, or to None for a deletion, and is atomic. Every call writes unique values.
    `outcome` is ok, compared (a cas whose comparison failed), refused (it definitely had no effect) or
    unknown. `seen` maps the keys that were read to (value, mod revision). `asked` is the key, or None for all
    keys.
    """
    client: int
    node: str
    kind: str
    begun: float
    changes: dict = dataclasses.field(default_factory=dict)
    asked: str | None = None
    expected: int | None = None  # the mod revision that a cas compares with; 0: no such key
    ended: float | None = None
    outcome: str = "unknown"
    revision: int | None = None
    seen: dict | None = None
    error: str = ""

    def text(self, zero=0.0):
        what = {"write": f"writes {self.changes}",
                "cas": f"writes {self.changes} if {self.asked} is of revision {self.expected}",
                "read": f"reads {self.asked or 'all'}",
                "serializable": f"reads {self.asked or 'all'} as {self.node} has it"}[self.kind]
        observed = (f"{self.outcome}, revision {self.revision}"
                    if self.revision else f"{self.outcome} {self.error}")
        seen = "" if self.seen is None else f", {self.seen}"
        until = "-" if self.ended is None else f"{self.ended - zero:.4f}"
        return (f"{self.begun - zero:.4f} to {until} client {self.client} at {self.node} {what}: "
                f"{observed}{seen}")


class States:
    """Reconstructs the key space at any revision from the list of changes."""

    def __init__(self, order):
        self.of_key = collections.defaultdict(lambda: ([], []))  # key -> revisions, values
        for revision in sorted(order):
            for key, value in order[revision].items():
                revisions, values = self.of_key[key]
                revisions.append(revision)
                values.append(value)

    def at(self, key, revision):
        """Returns (value, mod revision), or None if the key does not exist at this revision."""
        revisions, values = self.of_key.get(key, ((), ()))
        place = bisect.bisect_right(revisions, revision) - 1
        if place < 0 or values[place] is None:
            return None
        return values[place], revisions[place]

    def all_at(self, revision):
        found = {key: self.at(key, revision) for key in self.of_key}
        return {key: state for key, state in found.items() if state is not None}


class Floor:
    """The highest revision that any client had observed by a given time."""

    def __init__(self, observed):
        self.times = []
        self.highest = []
        for time, revision in sorted(observed):
            self.times.append(time)
            self.highest.append(max(revision, self.highest[-1] if self.highest else 0))

    def before(self, time):
        place = bisect.bisect_left(self.times, time)
        return self.highest[place - 1] if place else 0


def effects_of(calls, order, others):
    """Returns the revision at which each call took effect (by id), and the violations found.

    A deletion has no unique value that identifies its call. Each delete call without a response may therefore
    account for any one deletion of its key.
    """
    wrong = []
    effects = {}
    by_value = collections.defaultdict(list)
    deletions = set()
    for revision, changes in order.items():
        for key, value in changes.items():
            if key.startswith(others):
                continue
            if value is None:
                deletions.add((revision, key))
            else:
                by_value[value].append((revision, key))
    unacknowledged = collections.Counter()
    for call in calls:
        if call.kind not in WRITES:
            continue
        values = {value for value in call.changes.values() if value is not None}
        found = sorted({revision for value in values for revision, _ in by_value.pop(value, ())})
        if len(found) > 1:
            wrong.append((call, f"took effect {len(found)} times, at {found}"))
        if call.outcome == "ok":
            if order.get(call.revision) != call.changes:
                wrong.append(
                    (call, f"was acknowledged, and revision {call.revision} is {order.get(call.revision)}"))
            effects[id(call)] = call.revision
            deletions -= {(call.revision, key) for key in call.changes}
        elif found and call.outcome in ("refused", "compared"):
            wrong.append((call, f"was {call.outcome}, and took effect at {found[0]}"))
        elif found:
            effects[id(call)] = found[0]
            if order[found[0]] != call.changes:
                wrong.append((call, f"took effect in part: revision {found[0]} is {order[found[0]]}"))
        elif call.outcome == "unknown" and not values:
            unacknowledged.update(call.changes.keys())
    for value, places in by_value.items():
        wrong.append((None, f"the value {value} at {places} was written by no client"))
    for key, count in collections.Counter(key for _, key in deletions).items():
        if count > unacknowledged[key]:
            wrong.append((None, f"{key} was deleted {count} times by calls without a response, "
                          f"of which there are {unacknowledged[key]}"))
    return effects, wrong


def check_call(call, states, floor, effect):
    """Yields the violations of one call, except those that effects_of finds."""
    if effect is not None and effect <= floor.before(call.begun):
        yield (f"took effect at revision {effect}, and before it began "
               f"revision {floor.before(call.begun)} had been observed")
    if call.kind == "cas" and effect is not None:
        had = states.at(call.asked, effect - 1)
        if (had[1] if had else 0) != call.expected:
            yield f"took effect at {effect}, where the key was {had}"
    if call.seen is None:
        return
    if call.kind != "serializable" and call.revision < floor.before(call.begun):
        yield (f"read revision {call.revision}, and before it began "
               f"revision {floor.before(call.begun)} had been observed")
    was = states.all_at(call.revision) if call.asked is None else {
        call.asked: states.at(call.asked, call.revision)} if states.at(call.asked, call.revision) else {}
    if call.seen != was:
        yield f"read what revision {call.revision} was not: {was}"
    if call.kind == "cas" and (was[call.asked][1] if was else 0) == call.expected:
        yield "reported a failed comparison, but the comparison holds"


def check_watch(name, observed, order):
    """Yields a watch's violations. `observed` lists (time, revision, key, value) in arrival order."""
    want = [(revision, key, value) for revision in sorted(order)
            for key, value in sorted(order[revision].items())]
    got = [(revision, key, value) for _, revision, key, value in observed]
    ordered = all(a[0] <= b[0] for a, b in zip(got, got[1:]))
    if ordered and sorted(got, key=lambda event: event[:2]) == want:
        return
    counts = collections.Counter(got)
    missing = [event for event in want if event not in counts]
    extra = [event for event, count in (counts - collections.Counter(want)).items() if count]
    backwards = next(((a, b) for a, b in zip(got, got[1:]) if a[0] > b[0]), None)
    yield (f"the watch at {name} delivered {len(got)} changes of {len(want)}; missing {missing[:5]}, "
           f"repeated or invented {extra[:5]}, backwards {backwards}")


def violations(calls, order, watches, others=()):
    """Returns the violations as sentences.

    `order` maps revisions to changes, and `watches` maps names to events. `others` lists the key prefixes
    that other writers use.
    """
    out = []
    gaps = sorted(set(range(FIRST_REVISION, max(order, default=1) + 1)) - set(order))
    if gaps:
        out.append(f"revisions without a change: {gaps[:5]}")
    states = States(order)
    effects, wrong = effects_of(calls, order, tuple(others))
    observed = [(call.ended, call.revision)
                for call in calls if call.ended is not None and call.revision is not None]
    for name, events in watches.items():
        observed += [(time, revision) for time, revision, _, _ in events]
        out += check_watch(name, events, order)
    floor = Floor(observed)
    for call in calls:
        wrong += [(call, sentence) for sentence in check_call(call, states, floor, effects.get(id(call)))]
    zero = min((call.begun for call in calls), default=0.0)
    out += [f"{sentence}\n  {call.text(zero)}" if call else sentence for call, sentence in wrong]
    return out
