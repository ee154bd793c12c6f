"""Reads the commands and settings of one section of a page in docs/."""
import pathlib
import re
import tomllib

GUIDES = pathlib.Path(__file__).resolve().parents[2] / "docs"
EXAMPLES = GUIDES.parent / "examples"
CODE = re.compile(r"^```(\w*)\n(.*?)^```$|`([^`\n]+)`", re.M | re.S)


class Section:
    """One section of a guide. Tests unpack the whole list of commands, as in `start, stop =
    section.commands`, so that they fail when someone adds a command to the section."""

    def __init__(self, page, title):
        parts = re.split(r"^##? ", (GUIDES / f"{page}.md").read_text(), flags=re.M)
        (self.text,) = [part for part in parts if part.startswith(title + "\n")]
        self.commands, self.settings, self.blocks = [], [], []
        for language, block, span in CODE.findall(self.text):
            if language == "sh":
                self.commands += block.splitlines()
            elif block:
                self.blocks.append(block)
            elif re.match("(outrider|kubectl|chown) ", span):
                self.commands.append(span)
            elif " = " in span:
                self.settings.append(span)

    def indented(self):
        """Returns the settings in the section's indented lines."""
        return tomllib.loads("".join(re.findall(r"(?m)^    (.*\n)", self.text)))

    def example(self, name):
        """Returns the text of a file in examples/, and asserts that the section links to it."""
        self.says(f"(../examples/{name})")
        return (EXAMPLES / name).read_text()

    def says(self, words):
        """Asserts that the section has these words. Tests use it for a step without a command."""
        assert words in self.text, f"the guide no longer says: {words}"
        return words
