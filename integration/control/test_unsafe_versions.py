"""A committed config version cannot be edited, so a sidecar serves it even if it would refuse to roll it
out."""
import json

from harness.control.coordination import OutriderCluster
from harness.control.service import POLL_INTERVAL, Service, says
from harness.sidecar import cluster, wait_until

# The variable turns the version into one that only an earlier release could have committed. No route uses the
# cluster, so nothing connects to it.
SPARE = cluster("spare", "127.0.0.1:${SPARE_PORT}")


def alerts(sidecar):
    found = json.loads(sidecar.page("/overview")[1])["alerts"]
    return [alert["id"] for alert in found if alert["id"].startswith("config_version")]


def test_an_unsafe_version_is_served_with_an_alert_until_it_is_replaced():
    with Service(OutriderCluster(1), size=1) as service:
        sidecar = service.new("ledger-0", says("own") + SPARE)
        sidecar.environment["SPARE_PORT"] = "9"
        service.sidecars = [sidecar.start()]
        service.registered()
        service.apply(says("one") + SPARE, "--now").ends(0)
        assert alerts(sidecar) == []

        sidecar.end()
        sidecar.environment["SPARE_PORT"] = "443"
        sidecar.routes += 'tls = "off"\n'
        sidecar.start()
        service.registered()
        service.all_say("one")
        assert sidecar.reload()[0] == 200
        wait_until(lambda: alerts(sidecar) == ["config_version_unsafe cluster[1].endpoints"],
                   interval=POLL_INTERVAL)

        service.apply(says("two") + SPARE, "--now").ends(1, "plain text")
        service.apply(says("two"), "--now").ends(0)
        wait_until(lambda: alerts(sidecar) == [], interval=POLL_INTERVAL)
