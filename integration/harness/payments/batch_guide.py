"""The service and the sidecar of docs/batching.md, from the guide's own text."""
import json

from harness.idempotency.keyed import post_bytes
from harness.payments.audited_shop import AuditedShop
from harness.guide_text import Section

GUIDE = Section("batching", "Example: Express and PostgreSQL")
SQL, SCRIPT, TOML = GUIDE.blocks
TABLES = SQL + "GRANT ALL ON bookings TO app"
# Node loads this code before the guide's script. The code records each query in a journal, in the format that
# audited_shop.py reads.
JOURNAL = """
const { prototype } = require('pg').Pool, { query } = prototype
const now = () => Number(process.hrtime.bigint()) / 1e9
const note = (...entry) => require('node:fs').appendFileSync('journal', JSON.stringify(entry) + '\\n')
prototype.query = function (text, values) {
  const guests = JSON.parse(values[0]).map(row => row.guest), began = now()
  note(guests, began)
  const result = query.call(this, text, values)
  result.then(() => 201, error => error.code == 23514 ? 400 : 500)
    .then(status => note(guests, began, now(), status))
  return result
}
"""


def service(postgres, journal=False):
    made = AuditedShop(["node", "--require", "./journal.js", "service.js"], postgres)
    (made.directory / "service.js").write_text(SCRIPT)
    (made.directory / "journal.js").write_text(JOURNAL if journal else "")
    return made


def sidecar_body(port):
    """Returns the guide's configuration without its listener, which the harness supplies."""
    return TOML[TOML.index("[[cluster]]"):].replace(":3000", f":{port}")


def booking(guest, seats=1, key=None, last=False):
    return post_bytes(key, "/bookings", json.dumps({"guest": guest, "seats": seats}).encode(),
                      fields=[("Content-Type", "application/json")], last=last)
