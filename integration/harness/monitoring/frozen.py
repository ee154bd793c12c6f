"""A real service that a test can freeze, and restart on the same port."""
import signal

from harness import Process, accepts, free_port
from harness.built import PROGRAM
from harness.idempotency.keyed import post_bytes


class LedgerProcess(Process):
    name = "ledger"

    def __init__(self) -> None:
        super().__init__()
        self.port = free_port()

    def command(self) -> list[str]:
        return [PROGRAM, "ledger", "--listen", f"127.0.0.1:{self.port}"]

    def ready(self) -> bool:
        return accepts(self.port)

    def freeze(self) -> None:
        self.child.send_signal(signal.SIGSTOP)

    def thaw(self) -> None:
        self.child.send_signal(signal.SIGCONT)

    def stop(self) -> None:
        self.kill()


def transfer(key: str | None) -> bytes:
    return post_bytes(key, "/transfers", b'{"from":1,"to":2,"amount":1}',
                      fields=[("Content-Type", "application/json")])
