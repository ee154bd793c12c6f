"""Writes an image to standard output, in the format docker-archive. scripts/cluster runs this.

    cluster-image.py NAME:TAG PROGRAM… [-- ARGUMENT…]

The programs go into /usr/bin, with their shared libraries. The first one is the entry point. NAME=PROGRAM
renames a program, and /PATH=SOURCE copies a file or a directory. The user is 65532, as in the Dockerfile.
"""
import hashlib
import io
import json
import os
import platform
import re
import shutil
import subprocess
import sys
import tarfile


def add(archive, name, data):
    entry = tarfile.TarInfo(name)
    entry.size = len(data)
    archive.addfile(entry, io.BytesIO(data))


def readable_by_all(entry):
    entry.uid = entry.gid = 0
    entry.mode |= 0o555 if entry.mode & 0o100 else 0o444
    return entry


def layer_of(files):
    layer = io.BytesIO()
    with tarfile.open(fileobj=layer, mode="w", dereference=True) as archive:
        tmp = tarfile.TarInfo("tmp")
        tmp.type, tmp.mode = tarfile.DIRTYPE, 0o1777
        archive.addfile(tmp)
        for name, source in files.items():
            archive.add(source, name, filter=readable_by_all)
    return layer.getvalue()


def main(tag, *words):
    end = words.index("--") if "--" in words else len(words)
    programs, copies, libraries = {}, {}, {}
    for word in words[:end]:
        name, _, source = word.rpartition("=")
        if name.startswith("/"):
            copies[name] = source
            continue
        path = shutil.which(source) or sys.exit(f"cluster: {source} is not a program")
        programs["/usr/bin/" + (name or os.path.basename(source))] = path
        linked = subprocess.run(["ldd", path], capture_output=True, text=True).stdout
        libraries.update((os.path.normpath(found), found) for found in re.findall(r"(/\S+) \(0x", linked))

    layer = layer_of({**programs, **libraries, **copies})
    library_path = ":".join(sorted(set(map(os.path.dirname, libraries))))
    config = {
        "os": "linux",
        "architecture": {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()],
        "rootfs": {"type": "layers", "diff_ids": ["sha256:" + hashlib.sha256(layer).hexdigest()]},
        "config": {"User": "65532:65532", "Entrypoint": [next(iter(programs))], "Cmd": words[end + 1:],
                   "Env": ["PATH=/usr/bin", "LD_LIBRARY_PATH=" + library_path]},
    }
    manifest = [{"Config": "config.json", "RepoTags": [tag], "Layers": ["layer.tar"]}]
    with tarfile.open(fileobj=sys.stdout.buffer, mode="w|") as archive:
        add(archive, "layer.tar", layer)
        add(archive, "config.json", json.dumps(config).encode())
        add(archive, "manifest.json", json.dumps(manifest).encode())


if __name__ == "__main__":
    main(*sys.argv[1:]) if len(sys.argv) > 2 else sys.exit(__doc__)
