"""Where the program under test is. The libraries that tests preload are in the same build folder."""
import os
import pathlib

SOURCE = pathlib.Path(__file__).resolve().parents[2]
PROGRAM = os.path.abspath(os.environ.get("OUTRIDER_BIN") or SOURCE / "build/release/cli/outrider")
BUILD = pathlib.Path(PROGRAM).parent.parent
