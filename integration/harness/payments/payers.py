"""Clients that retry each payment with the same idempotency key until it has a final result. They
record every response for audit.py."""
import asyncio
import contextlib
import dataclasses
import http.client
import io
import itertools
import json
import math
import random
import threading
import types
import uuid

from harness import SEED, clock
from harness.idempotency.keyed import post_bytes
from harness.payments.audit import DECLINED, Payment, Try

TIMEOUT = 15
BACKOFF_MIN, BACKOFF_MAX = 0.25, 4
ANN, BOB = "Bearer ann", "Bearer bob"


def shop_request(payment):
    """Returns the request for audited_shop.py, which declines an amount of 0."""
    order = {"payment": payment.key, "amount": 0 if payment.declined else 100}
    body = json.dumps(order, sort_keys=payment.reencoded).encode()
    fields = [("Content-Type", "application/json")]
    if payment.caller:
        fields.append(("Authorization", payment.caller))
    return post_bytes(payment.idempotency_key, "/pay", body, fields=fields, last=True)


async def exchange(port, request):
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    with contextlib.closing(writer):
        writer.write(request)
        received = io.BytesIO(await reader.read())
    response = http.client.HTTPResponse(types.SimpleNamespace(makefile=lambda _: received))
    response.begin()
    return response


class Payers:
    """Starts `rate` payments a second, on a thread of its own. A payment's tries rotate through `ports`.

    `declined` is the share of planned declines. `impatient` is the share of clients that abandon their first
    try within 100 ms. `request` is a function that returns the HTTP request for a payment, as bytes. The
    request must have `Connection: close`.

    With `repeats`, each payment is sent again after it has got its result, either at once or after all
    faults.

    With `two_callers`, the payments come from Ann and Bob. Every fourth payment is Bob's, and uses the same
    idempotency key as one of Ann's. Each caller also sends a duplicate of the other's successful payments.
    The function `request` must then use the payment's `caller` and `idempotency_key`.

    Half of the keys are UUIDs. `reencodes` affects only the payments with such a key: the other caller's
    duplicate then has the same JSON in different bytes. Only an exactly-once route recognizes that request as
    a duplicate.

    With `corrects`, a client whose decline was replayed then sends a "correction": a valid payment with the
    same idempotency key.
    """

    def __init__(self, ports, rate, declined=0.1, impatient=0.2, request=shop_request,
                 decline_status=DECLINED, repeats=False, two_callers=False, reencodes=False,
                 corrects=False):
        self.ports, self.rate, self.request = ports, rate, request
        self.declined, self.impatient, self.decline_status = declined, impatient, decline_status
        self.repeats, self.two_callers = repeats, two_callers
        self.reencodes, self.corrects = reencodes, corrects
        self._finishing = asyncio.Event()
        self.payments = []
        self._tasks = []
        self._give_up_at = math.inf
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=lambda: self._loop.run_until_complete(self._run()))

    def __enter__(self):
        self._thread.start()
        return self

    def __exit__(self, *_):
        self.finish(0)
        self._loop.close()

    def burst(self, count, seconds=0):
        """Starts further payments, evenly spread over `seconds`."""
        for number in range(count):
            self._loop.call_soon_threadsafe(self._start, seconds * number / count)

    def finish(self, patience):
        """Stops starting payments, lets the pending ones retry for `patience` seconds, and returns all
        payments."""
        self._give_up_at = clock.now() + patience
        self._thread.join()
        return self.payments

    def _start(self, delay=0):
        self._tasks.append(self._loop.create_task(self._pay(len(self._tasks), delay)))

    async def _run(self):
        rng, due = random.Random(SEED), clock.now()
        while self._give_up_at == math.inf:
            while self.rate and due <= clock.now():
                self._start()
                due += rng.expovariate(self.rate)
            await asyncio.sleep(0.02)
        self._finishing.set()
        await asyncio.gather(*self._tasks)

    async def _pay(self, number, delay):
        await asyncio.sleep(delay)
        rng = random.Random(f"{SEED}:{number}")
        # Two callers never choose the same UUID, so only keys of the form "payment-N" are made to collide.
        is_uuid = number % 4 < 2
        key = str(uuid.UUID(int=rng.getrandbits(128), version=4)) if is_uuid else f"payment-{number}"
        payment = Payment(key, declined=rng.random() < self.declined, decline_status=self.decline_status)
        if self.two_callers and number % 4 == 3:
            payment.caller, payment.colliding_key = BOB, f"payment-{number - 1}"
        elif self.two_callers:
            payment.caller = ANN
        self.payments.append(payment)
        timeout = rng.uniform(0.005, 0.1) if rng.random() < self.impatient else TIMEOUT
        await self._retry_until_final(payment, rng, timeout)
        if payment.served is None:
            return

        if self.two_callers and not payment.declined:
            other = BOB if payment.caller == ANN else ANN
            copy = dataclasses.replace(payment, caller=other, tries=payment.copies,
                                       reencoded=self.reencodes and is_uuid)
            await self._try(copy, rng.choice(self.ports), TIMEOUT)
        if self.repeats:
            if rng.random() < 0.5:
                await self._finishing.wait()
                await asyncio.sleep(rng.random())
            await self._retry_until_final(payment, rng, TIMEOUT)
            # Send no correction if any try got no response. That try may still be queued, and could be
            # executed again once the correction has replaced the stored decline.
            if self.corrects and payment.declined and all(one.status != 0 for one in payment.tries):
                correction = dataclasses.replace(payment, key=f"{key}-corrected", declined=False, tries=[],
                                                 colliding_key=payment.idempotency_key)
                self.payments.append(correction)
                await self._retry_until_final(correction, rng, TIMEOUT)

    async def _retry_until_final(self, payment, rng, timeout):
        backoff = BACKOFF_MIN
        for port in itertools.cycle(rng.sample(self.ports, len(self.ports))):
            if await self._try(payment, port, timeout) or clock.now() >= self._give_up_at:
                return
            await asyncio.sleep(backoff * rng.uniform(0.5, 1))
            timeout, backoff = TIMEOUT, min(2 * backoff, BACKOFF_MAX)

    async def _try(self, payment, port, timeout):
        """Returns whether the response is final."""
        began = clock.now()
        try:
            response = await asyncio.wait_for(exchange(port, self.request(payment)), timeout)
            status, body = response.status, response.read()
            is_final = (status // 100 == 2 or status == self.decline_status
                        or response.headers["X-Should-Retry"] == "false")
        except (OSError, asyncio.TimeoutError, http.client.HTTPException) as error:
            status, body, is_final = 0, repr(error).encode(), False
        payment.tries.append(Try(began, clock.now(), f"port {port}", status, body))
        return is_final
