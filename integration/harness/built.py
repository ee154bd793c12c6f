"""The path of the program under test. The libraries that tests preload are in the same build directory."""
import contextlib
import os
import pathlib
import shutil
import tempfile

SOURCE = pathlib.Path(__file__).resolve().parents[2]
PROGRAM = os.path.abspath(os.environ.get("OUTRIDER_BIN") or SOURCE / "build/release/cli/outrider")
BUILD = pathlib.Path(PROGRAM).parent.parent


@contextlib.contextmanager
def program_for_any_user():
    """Yields a copy of the program that any user can run. The repository and its build directory may not be
    accessible to other users."""
    with tempfile.TemporaryDirectory() as directory:
        copy = shutil.copy(PROGRAM, directory)
        for each in directory, copy:
            os.chmod(each, 0o755)
        yield copy
