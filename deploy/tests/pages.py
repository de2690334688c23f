"""Finds the shell examples of a Markdown page, and the comments that prepare or exempt them.

docs/internals/testing.md describes the convention.
"""
import dataclasses
import os
import re
import subprocess
import textwrap

SCRIPT_TAGS = {"sh", "bash", "shell", "zsh"}
SESSION_TAGS = {"console", "shell-session"}
PROGRAMS = (
    r"millstream(-bench)?|kcat|kafka-[a-z-]+\.sh|cargo|sudo|docker|podman|kubectl|systemctl|curl|openssl"
    r"|keytool|echo|printf|export|cat|cd|git|apt|[\w./-]+\.(sh|py)"
)
LOOKS_LIKE_SHELL = re.compile(rf"^\s*(\$ \S|([A-Z_]+=\S* )*({PROGRAMS}) [^ =:])", re.M)
# Code in an indented block or a quotation, which ELEMENT does not find.
HIDDEN_CODE = re.compile(rf"^ *>[> ]*(```|~~~).*|(?<=\n\n) {{4,}}(\$ \S|({PROGRAMS}) [^ =:]).*", re.M)
ELEMENT = re.compile(
    r"^(?P<indent> *)(?P<fence>```+|~~~+) *(?P<tag>[\w-]*).*\n(?P<body>(?s:.*?))^ *(?P=fence) *$"
    r"|^ *<!-- *(?P<word>setup|file|cluster|no broker|online|not run|tested by)\b:?(?P<text>(?s:.*?))-->",
    re.M,
)


class Mistake(Exception):
    """A violation of the convention."""


@dataclasses.dataclass
class Command:
    line: int
    text: str
    # The output that the page shows.
    output: str | None = None
    is_shown: bool = True

    @property
    def status(self):
        found = re.search(r"#.*\bexits with (\d+)\s*$", self.text)
        return int(found[1]) if found else 0

    @property
    def runs_on(self):
        return re.search(r"#.*\buntil Ctrl-C\s*$", self.text) is not None


@dataclasses.dataclass
class File:
    name: str
    text: str


@dataclasses.dataclass
class Page:
    steps: list = dataclasses.field(default_factory=list)
    # The steps that come first, and have the network: all files of a page with `online` blocks, then those blocks.
    online: list = dataclasses.field(default_factory=list)
    # The commands of the blocks that are not run.
    exempt: list = dataclasses.field(default_factory=list)
    # What runs when the first command starts: "broker", "cluster" or "no broker".
    fixture: str = "broker"


def parse(text, root):
    """Returns the page's steps in order. Paths in comments are relative to `root`."""
    if hidden := HIDDEN_CODE.search(ELEMENT.sub("", text)):
        raise Mistake(f"`{hidden[0].strip()}` would not be run; use a fenced block outside a quotation")
    page, pending = Page(), None
    for found in ELEMENT.finditer(text):
        line = text.count("\n", 0, found.start()) + 1
        word, argument = found["word"], (found["text"] or "").strip()
        if word in ("cluster", "no broker"):
            page.fixture = word
        elif word == "setup":
            page.steps += [dataclasses.replace(it, is_shown=False) for it in script(argument, line)]
        elif word:
            if pending or not re.match(r"(\s|<!--(?s:.*?)-->)*(```|~~~)", text[found.end() :]):
                raise Mistake(f"line {line}: `{word}` must be the only such comment directly before a block")
            check_reason(word, argument, line, root)
            pending = word, argument
        else:
            add_block(page, found["tag"], textwrap.dedent(found["body"]), line + 1, pending)
            pending = None
    if page.online:
        page.online[:0] = [step for step in page.steps if isinstance(step, File)]
        page.steps = [step for step in page.steps if isinstance(step, Command)]
    return page


def check_reason(word, argument, line, root):
    if word == "not run" and not re.match(r"needs \S", argument):
        raise Mistake(f"line {line}: write `not run: needs WHAT CI LACKS`")
    if word == "tested by":
        for path in argument.split(","):
            test = root / path.strip()
            if not test.is_file():
                raise Mistake(f"line {line}: the test `{path.strip()}` does not exist")
            if test.suffix not in (".md", ".rs") and not os.access(test, os.X_OK):
                raise Mistake(f"line {line}: `{path.strip()}` is neither a script nor a page")


def add_block(page, tag, body, line, comment):
    word, argument = comment or (None, None)
    if word == "file":
        page.steps.append(File(argument, body))
    elif word == "online":
        if tag not in SCRIPT_TAGS:
            raise Mistake(f"line {line - 1}: an `online` block must be tagged `sh`")
        page.online += script(body, line)
    elif tag in SCRIPT_TAGS | SESSION_TAGS:
        commands = script(body, line) if tag in SCRIPT_TAGS else session(body, line)
        (page.exempt if word else page.steps).extend(commands)
    elif not word and tag in ("", "text") and LOOKS_LIKE_SHELL.search(body):
        raise Mistake(f"line {line - 1}: the block looks like shell; tag it `sh` or `console`")


def script(text, first_line):
    lines, commands = list(enumerate(text.splitlines(), first_line)), []
    while lines:
        if lines[0][1].strip()[:1] in ("", "#"):
            lines.pop(0)
        else:
            commands.append(take_command(lines))
    return commands


def session(text, first_line):
    lines, commands = list(enumerate(text.splitlines(), first_line)), []
    while lines:
        number, line = lines[0]
        if line.startswith("$ "):
            lines[0] = number, line[2:]
            commands.append(take_command(lines))
        elif commands:
            commands[-1].output = (commands[-1].output or "") + lines.pop(0)[1] + "\n"
        else:
            raise Mistake(f"line {number}: a `console` block starts with `$ COMMAND`")
    return commands


def take_command(lines):
    """Removes the lines of one complete command."""
    number, text = lines.pop(0)
    while not is_complete(text):
        if not lines:
            raise Mistake(f"line {number}: not valid shell: {text.splitlines()[0]}")
        text += "\n" + lines.pop(0)[1]
    return Command(number, text)


def is_complete(text):
    # An unfinished here-document is only a warning.
    checked = subprocess.run(["bash", "-n"], input=text + "\n", capture_output=True, text=True)
    return not text.endswith("\\") and not checked.stderr


def matches(shown, actual):
    """Whether `actual` is the shown output. Runs of spaces are equal, and `...` stands for any text."""

    def normal(text):
        return "\n".join(" ".join(line.split()) for line in text.splitlines() if line.strip())

    parts = (re.escape(part.strip()) for part in normal(shown).split("..."))
    return re.fullmatch(".*".join(parts), normal(actual), re.S) is not None
