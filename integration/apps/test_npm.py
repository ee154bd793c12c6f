"""npm publishes and installs a scoped package, directly and through outrider. The registry is Verdaccio."""
import json
import os
import shutil
import subprocess

import pytest

from apps.real_servers import in_front_of
from harness import Process, accepts, free_port, node_environment
from harness.sidecar import ask

pytestmark = [pytest.mark.nightly, pytest.mark.realtime]

# Without uplinks, a web page and the audit middleware, the registry contacts no other host.
CONFIG = {
    "storage": "./storage",
    "web": {"enable": False},
    "packages": {"**": {"access": "$all", "publish": "$all", "unpublish": "$all"}},
}


class Registry(Process):
    name = "verdaccio"

    def __init__(self):
        self.modules = node_environment("verdaccio", profile="nightly")["NODE_PATH"]
        super().__init__()
        self.port = free_port()

    def command(self):
        (self.directory / "config.yaml").write_text(json.dumps(CONFIG))
        return ["node", f"{self.modules}/verdaccio/bin/verdaccio", "--config", "config.yaml", "--listen",
                f"127.0.0.1:{self.port}"]

    def ready(self):
        return accepts(self.port)

    def stop(self):
        self.kill()  # its exit code is ignored
        shutil.rmtree(self.directory)


def npm(port, home, *arguments, cwd):
    options = [f"--registry=http://127.0.0.1:{port}", f"--//127.0.0.1:{port}/:_authToken=anonymous",
               "--no-audit", "--no-fund", "--no-update-notifier", "--fetch-retries=0"]
    done = subprocess.run(["npm", *options, *arguments], cwd=cwd, capture_output=True, text=True, timeout=120,
                          env={"PATH": os.environ["PATH"], "HOME": home})
    assert done.returncode == 0, done.stderr


def test_publish_and_install_a_scoped_package(tmp_path, rng):
    content = rng.randbytes(1 << 20)
    with Registry() as registry, in_front_of(registry) as sidecar:
        for name, port in (("direct", registry.port), ("through", sidecar.port)):
            home, package = tmp_path / name, f"@shop/{name}"
            source, user = home / "source", home / "user"
            source.mkdir(parents=True)
            user.mkdir()
            (source / "package.json").write_text(json.dumps({"name": package, "version": "1.0.0"}))
            (source / "data").write_bytes(content)
            (user / "package.json").write_text("{}")

            npm(port, home, "publish", cwd=source)
            # An empty cache forces npm to download the package.
            npm(port, home, "install", f"--cache={home}/empty", package, cwd=user)
            assert (user / "node_modules" / package / "data").read_bytes() == content, name

            # The registry builds this URL from Host and the forwarding headers.
            with registry.client() if name == "direct" else sidecar.client() as client:
                document = json.loads(ask(client, f"/@shop%2f{name}", host=f"127.0.0.1:{port}").body)
            assert document["versions"]["1.0.0"]["dist"]["tarball"].startswith(f"http://127.0.0.1:{port}/")
