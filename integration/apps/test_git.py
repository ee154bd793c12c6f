"""git clones and pushes over smart HTTP, directly and through outrider. Apache runs git's own backend."""
import os
import subprocess

import pytest

from apps.real_servers import Server, in_front_of

pytestmark = pytest.mark.unsanitized

BACKEND = """
LoadModule alias_module /usr/lib/apache2/modules/mod_alias.so
LoadModule cgi_module /usr/lib/apache2/modules/mod_cgi.so
ScriptAlias /git/ {programs}/git-http-backend/
SetEnv GIT_PROJECT_ROOT {root}
SetEnv GIT_HTTP_EXPORT_ALL 1
SetEnv GIT_CONFIG_GLOBAL {root}/config
"""
ENVIRONMENT = {"PATH": os.environ["PATH"], "GIT_CONFIG_NOSYSTEM": "1"}


def git(*arguments, cwd=None):
    command = ["git", "-c", "user.name=test", "-c", "user.email=test@a.example", *map(str, arguments)]
    done = subprocess.run(command, cwd=cwd, env=ENVIRONMENT, capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


def git_server(*repositories):
    server = Server("apache")
    root = server.directory / "repositories"
    for name in repositories:
        git("init", "--bare", "--shared=0666", "--initial-branch=main", root / name)
    root.chmod(0o755)
    (root / "config").write_text("[safe]\ndirectory = *\n[http]\nreceivepack = true\n")
    (root / "config").chmod(0o644)
    with open(server.directory / "apache2.conf", "a") as config:
        config.write(BACKEND.format(programs=git("--exec-path"), root=root))
    return server


@pytest.mark.needs("apache2", "git")
def test_push_and_clone(tmp_path, rng):
    work = tmp_path / "work"
    git("init", "--initial-branch=main", work)
    # git sends a pack above 1 MiB in chunks, after a request that probes the server.
    (work / "large").write_bytes(rng.randbytes(2 << 20))
    git("add", ".", cwd=work)
    git("commit", "-m", "large", cwd=work)
    # git compresses a request that asks for this many commits.
    for number in range(25):
        git("commit", "--allow-empty", "-m", number, cwd=work)
        git("tag", f"v{number}", cwd=work)
    references = git("show-ref", "--heads", "--tags", cwd=work)

    with git_server("direct", "through") as server, in_front_of(server) as sidecar:
        for name, port in (("direct", server.port), ("through", sidecar.port)):
            url = f"http://127.0.0.1:{port}/git/{name}"
            git("push", "--tags", url, "main", cwd=work)
            for version in (0, 2):
                clone = tmp_path / f"{name}-{version}"
                git("-c", f"protocol.version={version}", "clone", url, clone)
                assert git("show-ref", "--heads", "--tags", cwd=clone) == references, name
                assert (clone / "large").read_bytes() == (work / "large").read_bytes(), name
