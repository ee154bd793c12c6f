"""Prints the versions that a published figure must state.

This module lies outside harness/, because some benches import the tests' package of that name.
"""
import os
import re
import shutil
import subprocess

# Debian keeps haproxy and nginx in a directory that only root's PATH has.
os.environ["PATH"] += ":/usr/sbin"
ARGUMENT = {"haproxy": "-v", "nginx": "-v", "caddy": "version", "influxd": "version"}
NO_TELEMETRY = {"MLFLOW_DISABLE_TELEMETRY": "true", "DO_NOT_TRACK": "true"}


def packaged_version(name):
    """Returns the version of the Debian package, because ClickHouse's server has no option that prints its
    version."""
    return shutil.which("dpkg-query") and subprocess.run(["dpkg-query", "-Wf", "${Version}", name],
                                                         capture_output=True, text=True).stdout


def version_of(program):
    name = os.path.basename(program)
    done = subprocess.run([program, ARGUMENT.get(name, "--version")], capture_output=True, text=True,
                          env=os.environ | NO_TELEMETRY, timeout=120)
    # llama.cpp prints its build number and its commit, and then its compiler's version.
    found = re.search(r"\d+(\.\d+)+(-rc\.\d+)?|\d+ \([0-9a-f]{7,}\)", done.stdout + done.stderr)
    return f"{name} {found[0] if found else packaged_version(name) or '(unknown version)'}"


def print_versions(*programs):
    installed = filter(shutil.which, dict.fromkeys(programs))
    print("Versions:", ", ".join(map(version_of, installed)), flush=True)
