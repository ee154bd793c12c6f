"""Injects disk errors and power losses into a node that runs with libfaulty_disk.so (tests/faulty_disk).

The library records the node's file operations in a journal. A VirtualDisk replays that journal to learn which
operations were synced. A simulated power loss rebuilds the directory from the synced state, plus a random
part of the unsynced operations:
  * Of a directory's changes since its last fsync, the first N survive, for a random N. Journaling file
    systems behave like this. Even a synced file is lost if its directory entry is lost.
  * Of a file's writes and truncations since its last fdatasync, the first N survive. Individual pages or
    sectors of later writes may survive too, and the other pages or sectors keep their old bytes.
"""
import copy
import errno
import mmap
import pathlib
import shutil
import struct

from harness.built import BUILD
from harness.clock import preload

RECORD = struct.Struct("<B3xiQII")
CONTROL = struct.Struct("<iiqQII")
SECTOR = 512
PAGE = 4096
# The record of an open() has these flags.
CREATED, TRUNCATED = 1, 2


def library():
    return str(BUILD / "tests/faulty_disk/libfaulty_disk.so")


class Inode:
    """A file's bytes or a directory's names: the durable state and the pending operations."""

    def __init__(self, directory=False):
        self.directory = directory
        self.durable = {} if directory else bytearray()
        self.pending = []
        self.done = 0  # operations that are durable
        self.now = {} if directory else None  # names as the process sees them

    def mark(self):
        return self.done + len(self.pending)

    def commit(self, mark):
        count = max(0, mark - self.done)
        for operation in self.pending[:count]:
            apply(self.durable, operation)
        del self.pending[:count]
        self.done += count

    def bytes_now(self):
        """Returns a file's bytes as the process sees them."""
        found = bytearray(self.durable)
        for operation in self.pending:
            apply(found, operation)
        return bytes(found)

    def follow(self, real):
        """Adds the pending operations that turn the file into `real`."""
        now = self.bytes_now()
        if now == real:
            return
        if len(now) != len(real):
            self.pending.append(("truncate", len(real)))
            now = now[:len(real)].ljust(len(real), b"\0")
        at = next((at for at in range(0, len(real), SECTOR) if now[at:at + SECTOR] != real[at:at + SECTOR]),
                  len(real))
        if at < len(real):
            self.pending.append(("write", at, real[at:]))


def apply(state, operation):
    kind, *rest = operation
    if kind == "write":
        offset, data = rest
        if len(state) < offset:
            state.extend(bytes(offset - len(state)))
        state[offset:offset + len(data)] = data
    elif kind == "truncate":
        size, = rest
        if size <= len(state):
            del state[size:]
        else:
            state.extend(bytes(size - len(state)))
    elif kind == "link":
        name, inode = rest
        state[name] = inode
    elif kind == "unlink":
        state.pop(rest[0], None)
    else:
        old, new = rest
        state[new] = state.pop(old)


class VirtualDisk:
    """An in-memory model of the journal. replay() reads records, and lose() simulates a power loss."""

    def __init__(self, root):
        self.root = str(root)
        self.top = Inode(directory=True)
        self.open = {}
        self.syncs = {}

    def _find(self, path):
        """Returns the parent directory and the name in it."""
        if path == self.root:
            return self.top, None
        inode = self.top
        *between, name = path[len(self.root) + 1:].split("/")
        for part in between:
            inode = inode.now[part]
        return inode, name

    def _change(self, directory, operation):
        directory.pending.append(operation)
        apply(directory.now, operation)

    def replay(self, text):
        """Replays whole records and returns their size. A killed process may leave a partial record."""
        at = 0
        while at + RECORD.size <= len(text):
            operation, fd, number, first, second = RECORD.unpack_from(text, at)
            end = at + RECORD.size + first + second
            if end > len(text):
                break
            middle = at + RECORD.size + first
            self._take(chr(operation), fd, number, text[at + RECORD.size:middle], text[middle:end])
            at = end
        return at

    def _take(self, operation, fd, number, first, second):
        if operation == "W":
            self.open[fd].pending.append(("write", number, first))
        elif operation == "T":
            self.open[fd].pending.append(("truncate", number))
        elif operation == "S":
            self.syncs[number] = (self.open[fd], self.open[fd].mark())
        elif operation == "E":
            inode, mark = self.syncs.pop(number)
            inode.commit(mark)
        elif operation == "O":
            self._open(fd, number, first.decode())
        elif operation == "R":
            (directory, old), (other, new) = self._find(first.decode()), self._find(second.decode())
            assert directory is other, "a rename stays in its directory"
            self._change(directory, ("rename", old, new))
        else:
            directory, name = self._find(first.decode())
            if name is not None:
                self._change(directory,
                             ("link", name, Inode(directory=True)) if operation == "M" else ("unlink", name))

    def _open(self, fd, flags, path):
        directory, name = self._find(path)
        if name is None:
            self.open[fd] = directory
            return
        if flags & CREATED:
            self._change(directory, ("link", name, Inode()))
        inode = self.open[fd] = directory.now[name]
        if flags & TRUNCATED:
            inode.pending.append(("truncate", 0))

    def process_ended(self):
        self.open.clear()
        self.syncs.clear()

    def catch_up(self, path, inode=None):
        """Updates the model to match the real files at `path`, before a new process starts.

        A killed process may have made changes that it did not journal. They become pending operations.
        """
        inode = inode or self.top
        there = {entry.name: entry for entry in pathlib.Path(path).iterdir()}
        for name in sorted(set(there) - set(inode.now)):
            if there[name].is_dir():
                self._change(inode, ("link", name, Inode(directory=True)))
                continue
            content = there[name].read_bytes()
            origin = next((old for old, child in inode.now.items() if old not in there and not child.directory
                           and child.bytes_now() == content), None)
            self._change(inode, ("rename", origin, name) if origin else ("link", name, Inode()))
        for name in sorted(set(inode.now) - set(there)):
            self._change(inode, ("unlink", name))
        for name, child in inode.now.items():
            if child.directory:
                self.catch_up(there[name], child)
            else:
                child.follow(there[name].read_bytes())

    def sync_all(self, inode=None):
        """Makes every pending operation durable."""
        inode = inode or self.top
        inode.commit(inode.mark())
        for child in inode.durable.values() if inode.directory else ():
            self.sync_all(child)

    def lose(self, rng, spare=True):
        """Simulates a power loss. With `spare`, a random part of the unsynced data survives, and counts as
        synced from then on."""
        self._lose(self.top, rng, spare, set())

    def _lose(self, inode, rng, spare, seen):
        if id(inode) in seen:
            return
        seen.add(id(inode))
        if not spare:
            inode.pending.clear()
        keep = rng.choice([0, 0, len(inode.pending), rng.randint(0, len(inode.pending))])
        old = None if inode.directory else bytes(inode.durable)
        for operation in inode.pending[:keep]:
            apply(inode.durable, operation)
        if not inode.directory:
            beyond = bytearray(inode.durable)
            for operation in inode.pending[keep:keep + rng.choice([0, 1, len(inode.pending)])]:
                apply(beyond, operation)
            inode.durable = mixed(old, inode.durable, beyond, rng)
        inode.pending.clear()
        if inode.directory:
            inode.now = dict(inode.durable)
            for child in inode.durable.values():
                self._lose(child, rng, spare, seen)

    def write_to(self, path, inode=None):
        """Writes the durable state as files."""
        inode = inode or self.top
        for name, child in inode.durable.items():
            where = pathlib.Path(path) / name
            if child.directory:
                where.mkdir(mode=0o700)
                self.write_to(where, child)
            else:
                where.write_bytes(child.durable)
                where.chmod(0o600)


def mixed(old, first, beyond, rng):
    """Simulates torn writes. Returns the file content `first`, mixed at random with sectors or pages of its
    earlier version `old` and its later version `beyond`."""
    how = rng.choice(["none", "tail", "pages", "sectors"])
    if how == "none":
        return first
    piece = PAGE if how == "pages" else SECTOR
    out = bytearray(rng.choice([first, beyond]))
    for at in range(0, len(out), piece):
        versions = [version[at:at + piece] for version in (old, first, beyond)]
        if versions[0] == versions[1] == versions[2]:
            continue
        # A torn write keeps its beginning.
        chosen = versions[2] if how == "tail" and rng.random() < 0.8 else rng.choice(versions)
        out[at:at + piece] = (chosen + bytes(piece))[:len(out[at:at + piece])]
        if how == "tail" and chosen is not versions[2]:
            out[at:] = old[at:]  # this sector and the later ones keep their synced bytes
            break
    return out


def unsynced_below(directory):
    for name in {*directory.now, *directory.durable}:
        inode = directory.now.get(name)
        if inode is not directory.durable.get(name):
            yield name
        elif inode.directory:
            yield from (f"{name}/{path}" for path in unsynced_below(inode))
        elif inode.bytes_now() != inode.durable:
            yield name


class FaultyDisk:
    """One node's data directory, with the library's journal and control file."""

    def __init__(self, root, beside):
        self.root = pathlib.Path(root)
        self.journal = pathlib.Path(beside) / "disk.journal"
        self.switches = pathlib.Path(beside) / "disk.control"
        self.switches.write_bytes(CONTROL.pack(0, 0, -1, 0, 0, 0))
        with open(self.switches, "r+b") as file:
            self.control = mmap.mmap(file.fileno(), CONTROL.size)
        self.virtual = VirtualDisk(self.root)

    def environment(self):
        """Returns the variables that a program on this disk needs, besides LD_PRELOAD."""
        return {"FAULTY_DISK_ROOT": str(self.root), "FAULTY_DISK_JOURNAL": str(self.journal),
                "FAULTY_DISK_CONTROL": str(self.switches)}

    def preloaded(self):
        """Returns all variables that give a program this disk, including LD_PRELOAD."""
        return {"LD_PRELOAD": preload(library()), **self.environment()}

    # Each field is written separately, because the node keeps counters in the same file.
    def fail_syncs(self, error=errno.EIO):
        struct.pack_into("<i", self.control, 0, error)

    def lie(self, on=True):
        """Makes syncs succeed without effect, like a disk with a volatile write cache."""
        struct.pack_into("<i", self.control, 4, int(on))

    def room(self, size):
        struct.pack_into("<q", self.control, 8, size)

    def delay_syncs(self, seconds):
        """Adds this delay to each sync."""
        struct.pack_into("<I", self.control, 24, round(seconds * 1e3))

    def hang_syncs(self):
        """Makes each sync wait for heal()."""
        struct.pack_into("<I", self.control, 24, 0xffffffff)

    def heal(self):
        self.fail_syncs(0)
        self.room(-1)
        self.delay_syncs(0)

    def failures(self):
        return CONTROL.unpack(self.control[:])[3]

    def delayed(self):
        """Returns the number of delayed syncs."""
        return CONTROL.unpack(self.control[:])[5]

    def absorb(self):
        """Replays the journal of a process that has exited."""
        if self.journal.exists():
            self.virtual.replay(self.journal.read_bytes())
            self.journal.write_bytes(b"")
        self.virtual.process_ended()

    def unsynced(self):
        """Returns the paths below the root that a power loss could create, change or remove right now. The
        process may still be running."""
        disk = copy.deepcopy(self.virtual)
        disk.replay(self.journal.read_bytes())
        return set(unsynced_below(disk.top))

    def before_start(self):
        self.absorb()
        if self.root.exists():
            self.virtual.catch_up(self.root)

    def power_loss(self, rng, spare=True):
        """Simulates a power loss. The caller must have killed the process."""
        self.absorb()
        self.virtual.lose(rng, spare)
        shutil.rmtree(self.root, ignore_errors=True)
        self.root.mkdir(mode=0o700)
        self.virtual.write_to(self.root)

    def close(self):
        self.control.close()
