"""Calls the functions of the PostgreSQL schema as a sidecar does, and interleaves two attempts."""
import collections
import contextlib
import hashlib
import itertools
import select
import uuid

import psycopg2
import psycopg2.extensions

from harness.idempotency.postgres import query

SECOND = 1_000_000
LEASE, ATTEMPT, TTL = 200, 900, 86400  # seconds
Claim = collections.namedtuple("Claim", "result generation reexecution fence cause expires_in status headers "
                                        "body token")
View = collections.namedtuple("View", "id route client_key request_id state cause status replayable "
                                      "generation claimed attempt_end expires lease_end response_bytes")
ISOLATIONS = ("READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE")
_numbers = itertools.count(1)


def digest(*parts):
    return hashlib.sha256(repr(parts).encode()).digest()


def with_length(part):
    return len(part).to_bytes(8, "little") + part


class Key:
    """One request with an idempotency key. `connection` is logged in with a sidecar's database role.

    An `exclusive` key is a random UUID (filters/idempotency/rules/key.h). `scope` is one string that
    represents both the route's namespace and all scope values other than the credentials. `protocol` is the
    second word of the label, with its attributes (filters/idempotency/rules/label.h).
    """

    def __init__(self, connection, on_unknown="reject", name=None, caller="ann", request="pay 1",
                 from_response=False, exclusive=False, target="POST /pay", scope="", partition="",
                 protocol="HTTP"):
        self.connection, self.on_unknown, self.from_response = connection, on_unknown, from_response
        self.name = name or (str(uuid.uuid4()).encode() if exclusive else b"key-%d" % next(_numbers))
        self.caller, self.request, self.exclusive = caller, request, exclusive
        self.target, self.scope, self.partition, self.protocol = target, scope, partition, protocol
        self.id = digest(self.name, caller, scope)
        fingerprint = digest(target, request)
        self.identity = (fingerprint, hashlib.sha256(self.operation_input(fingerprint)).digest())
        self.label = (b"payments", self.name, f"request-1 {protocol} {target} shop".encode())

    def operation_input(self, fingerprint):
        """Returns the input of the operation's digest, as filters/idempotency/rules/key.h specifies it."""
        return (with_length(b"outrider operation 2") + digest(self.name, self.scope) + fingerprint
                + with_length(self.partition.encode()))

    def but(self, **changes):
        """Returns the same client's key with another caller, request, policy or connection."""
        names = ("connection", "on_unknown", "name", "caller", "request", "from_response", "exclusive",
                 "target", "scope", "partition", "protocol")
        return Key(**{**{name: getattr(self, name) for name in names}, **changes})

    def call(self, function, *arguments, preamble=""):
        places = ", ".join(["%s"] * len(arguments))
        return query(self.connection, f"{preamble}SELECT * FROM outrider.{function}({places})", *arguments)

    def claim(self, lease=LEASE, ttl=TTL):
        token = next(_numbers)
        template = self.operation_input(bytes(32)).hex() if self.exclusive else ""
        (row,) = self.call("claim", self.id, *self.identity, token, *self.label, self.on_unknown,
                           lease * SECOND, ATTEMPT * SECOND, ttl * SECOND, self.from_response,
                           preamble=f"SELECT set_config('outrider.exclusive_template', '{template}', true);")
        return Claim(*row, token)

    def renew(self, claim, lease=LEASE):
        return self.call("renew", self.id, claim.token, claim.generation, lease * SECOND)[0][0]

    def settle(self, claim, report, status=0, headers=None, body=None, rejected=False, age=None):
        """`age` is the seconds since the claim. Sidecars of 0.9 do not send it."""
        preamble = "" if age is None else f"SET LOCAL outrider.owner_age = {age * SECOND};"
        return self.call("settle", self.id, claim.token, claim.generation, report, status, headers, body,
                         rejected, *self.identity, *self.label, self.on_unknown, TTL * SECOND,
                         preamble=preamble)[0][0]

    def complete(self, claim, status=201, body=b"body", age=None):
        return self.settle(claim, "completed", status, b"head", body, status in (400, 402, 422), age)

    def resolve(self, executed, force=False):
        return self.call("resolve", self.id, executed, force)[0][0]

    def view(self):
        return next((View(*row) for row in self.call("inspect", self.id)), None)


def count_unknown(sidecar):
    return query(sidecar, "SELECT outrider.count_unknown()")[0][0]


def count_reviews(sidecar):
    return query(sidecar, "SELECT outrider.count_reviews()")[0][0]


def entries_read(session, work):
    """Returns how many rows and index entries of the schema `work` reads on this connection."""
    counter = ("SELECT sum(pg_stat_get_xact_tuples_returned(oid)) FROM pg_class "
               "WHERE relnamespace = 'outrider'::regnamespace")
    (before,), = query(session, f"BEGIN; {counter}")
    work()
    (after,), = query(session, counter)
    query(session, "COMMIT")
    return after - before


def keep_up(sidecar):
    """Calls the schema's maintenance, as a sidecar does, until no work remains."""
    while query(sidecar, "SELECT outrider.delete_expired(200)") == [(200,)]:
        pass


def listed(sidecar, state=None, client_key=None, page=2):
    """Returns the sorted IDs from all pages of outrider.list()."""
    found, after = [], None
    while True:
        rows = [View(*row) for row in query(sidecar, "SELECT * FROM outrider.list(%s, %s, %s, %s)",
                                            state, client_key, after, page)]
        after = rows.pop().id if rows and rows[-1].state == "more" else None
        assert len(rows) <= page
        found += [row.id for row in rows]
        if after is None:
            return sorted(found)


class Handler:
    """A service's connection. Its statements run asynchronously, because a mark may wait for a lock."""

    def __init__(self, server, observer):
        self.connection = psycopg2.connect(server.url("app"), async_=True)
        self.observer = observer
        self.wait()
        self.cursor = self.connection.cursor()

    def close(self):
        self.connection.close()

    def wait(self, patient=True):
        """Waits for the statement's result. Unless `patient` is set, returns False if the statement is
        blocked on a lock."""
        while (state := self.connection.poll()) != psycopg2.extensions.POLL_OK:
            writing = [self.connection] if state == psycopg2.extensions.POLL_WRITE else []
            if any(select.select([self.connection], writing, [], 0.005)) or patient:
                continue
            if query(self.observer, "SELECT 1 FROM pg_locks WHERE locktype = 'advisory' AND NOT granted"):
                return False
        return True

    def run(self, text, *arguments):
        """Yields while the statement waits for a lock."""
        self.cursor.execute(text, arguments or None)
        while not self.wait(patient=False):
            yield "blocked"


def attempt(key, handler, isolation, mark_first, commit, report):
    """Runs one attempt in four steps: the claim, two statements, and the end of the transaction. Yields
    between the steps.

    The key lease expires immediately, so only outrider.mark() prevents two attempts from both committing.
    Between the two statements, the lease is renewed and again expires immediately.
    """
    claim = key.claim(lease=0)
    if claim.result != "claimed":
        ended = ["other_credentials"] if key.exclusive else ["done", "replay", *["unknown"] * mark_first]
        assert claim.result in ("in_flight", *ended), claim
        return
    yield
    statements = [("SELECT outrider.mark(%s)", claim.fence),
                  ("INSERT INTO bookings VALUES (%s)", key.name)]
    first, second = statements if mark_first else reversed(statements)
    try:
        yield from handler.run(f"BEGIN ISOLATION LEVEL {isolation}; {first[0]}", first[1])
        yield
        key.renew(claim, lease=0)
        yield from handler.run(*second)
        yield
        yield from handler.run("COMMIT" if commit else "ROLLBACK")
    except psycopg2.Error as error:
        assert error.pgcode in ("OR001", "40001"), error
        yield from handler.run("ROLLBACK")
        commit = False
    if report:
        key.complete(claim, 201 if commit else 500)


def interleavings(isolations):
    orders = [[int(step in first) for step in range(8)] for first in itertools.combinations(range(8), 4)]
    return itertools.product(isolations, (True, False), itertools.product((True, False), repeat=2), orders)


def bookings_of_interleavings(server, report, isolations, exclusive):
    """Runs each interleaving of two attempts, and then one more retry. Returns the number of committed
    bookings for each interleaving.

    Without `report`, the sidecars die before they record a response. With an `exclusive` key, each attempt
    has its own credentials and its own body.
    """
    def sent_as(key, number):
        return key.but(caller=f"token {number}", request=f"pay {number}") if exclusive else key

    server.sql("DROP TABLE IF EXISTS bookings; CREATE TABLE bookings (key bytea);"
               "GRANT ALL ON bookings TO app")
    names = {}
    with contextlib.ExitStack() as stack:
        sidecar = stack.enter_context(contextlib.closing(server.connect("sidecar")))
        handlers = [stack.enter_context(contextlib.closing(Handler(server, sidecar))) for _ in range(2)]
        for case in interleavings(isolations):
            isolation, mark_first, commits, order = case
            key = Key(sidecar, "fence", exclusive=exclusive)
            names[key.name] = repr(case)
            attempts = [attempt(sent_as(key, number), handlers[number], isolation, mark_first, commit, report)
                        for number, commit in enumerate(commits)]
            # An attempt that is blocked on a lock makes no progress in its turn. The second loop runs the
            # remaining steps of both attempts.
            for turn in order:
                next(attempts[turn], None)
            for _ in itertools.zip_longest(*attempts):
                pass
            for _ in attempt(sent_as(key, 2), handlers[0], isolation, mark_first, True, report):
                pass
    counts = dict(server.sql("SELECT key, count(*) FROM bookings GROUP BY key"))
    return {case: counts.get(name, 0) for name, case in names.items()}


def assert_one_booking_each(server, report, isolations=ISOLATIONS, exclusive=False):
    bookings = bookings_of_interleavings(server, report, isolations, exclusive)
    assert len(bookings) == 560 * len(isolations)
    wrong = [(case, count) for case, count in bookings.items() if count != 1]
    assert not wrong, f"{len(wrong)} interleavings, such as {wrong[0]}"
