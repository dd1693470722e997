"""README.md and docs/ do what they say: each example runs as a reader would type it, in an empty
directory, and prints what the page shows.

What a code block is, its language says:

    python     run; the first line `# name.py` makes it a file instead, to be imported or run later
               (any page may use README's)
    toml       saved as leftfold.toml
    json       parsed
    js, jsx    fragments of a page, which are not run
    html       saved under the name in its first comment
    text       what the block before it prints
    pycon      typed into one session of Python, with its answers
    console    `$ command`, followed by its output; `leftfold run` and `web` keep running
    sh         commands for machines that a test does not have: each must be one that leftfold
               understands

`...` in an output stands for whatever is there. A page's ports stand for free ones, its sessions
for those that there are.
"""

import contextlib
import doctest
import io
import json
import re
import shlex
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from attrs import define, field
from paths import ROOT
from replica import DEADLINE_S, leavings, wait_until

from leftfold.tools.cli import COMMANDS, call, cli
from leftfold.tools.terminal.spellings import respell

DOCS = sorted((ROOT / "docs").rglob("*.md"))
PAGES = [ROOT / "README.md", ROOT / "ARCHITECTURE.md", ROOT / "CONTRIBUTING.md", *DOCS]
PAGE = {page.stem: page for page in PAGES}
BLOCK = re.compile(r"^```(\w+)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
FILE = re.compile(r"# ([\w./]+\.py)\n")
COMMAND = re.compile(r"^\$ (.*)\n((?:(?!\$ ).*\n)*)", re.MULTILINE)
SESSION = re.compile(r"\b[0-9a-f]{32}\b")
LENIENT = doctest.ELLIPSIS | doctest.NORMALIZE_WHITESPACE
PORTS = {"port": "7700", "resp_port": "6379"}
BANK_PAGES = ("README", "inspection", "sql", "upgrades", "compatibility")
READINGS = [
    ("tutorial",),
    ("actors", "testing", "model"),
    ("message-classes", "large-state", "schema-migration", "schedules"),
    ("clients", "running", "backup-restore"),
    ("browsers",),
    ("redis",),
    ("effects", "export"),
    ("sharding", "import"),
    ("console", "simulation"),
    ("benchmarks",),
    ("containers", "configuration", "order-files"),
    ("deploy", "security", "membership", "monitoring", "troubleshooting"),
]
"""Pages that are read one after the other, in one directory."""


def blocks(page: Path) -> list[tuple[str, str]]:
    """The language and the text of each code block."""
    return BLOCK.findall(page.read_text())


def same(shown: str, printed: str) -> None:
    """Compare an output with what the page shows."""
    matches = doctest.OutputChecker().check_output(shown, printed, LENIENT)
    assert matches, f"{shown}\n-- but it is --\n{printed}"


@define
class Reader:
    """Somebody with an empty directory, which is the current one, who tries what a page says."""

    directory: Path
    names: dict[str, Any] = field(factory=lambda: {"__name__": "__main__"})
    servers: list["subprocess.Popen[bytes]"] = field(factory=list)
    pages: dict[str, str] = field(factory=dict)
    """What the page has in place of a port or a session."""

    def read(self, page: Path) -> None:
        """Try every example, from the first to the last."""
        printed = None
        for language, text in blocks(page):
            typed = self.typed(text)
            match language:
                case "python" if FILE.match(text):
                    self.save(typed)
                case "python":
                    with contextlib.redirect_stdout(io.StringIO()) as output:
                        exec(compile(typed, page.name, "exec"), self.names)  # noqa: S102
                    printed = output.getvalue()
                case "text":
                    if printed is not None:
                        same(text, self.shown(printed))
                    printed = None
                case "toml":
                    (self.directory / "leftfold.toml").write_text(text)
                case "json":
                    json.loads(text)
                case "js" | "jsx":
                    pass
                case "html":
                    path = self.directory / text.split()[1]
                    path.parent.mkdir(exist_ok=True)
                    path.write_text(typed)
                case "pycon":
                    self.converse(typed, page.name)
                case "console":
                    for command, shown in COMMAND.findall(text):
                        self.command(command, shown)
                case "sh":
                    for command in text.replace("\\\n", "").splitlines():
                        understood(command)
                case _:
                    pytest.fail(f"{page.name}: what is a block of {language}?")

    def save(self, text: str) -> None:
        """Write a file as its first line says."""
        path = self.directory / FILE.match(text)[1]
        path.parent.mkdir(exist_ok=True)
        path.write_text(text)

    def typed(self, text: str) -> str:
        """With the ports and sessions that there are."""
        for ours, its in self.pages.items():
            text = re.sub(rf"\b{its}\b", ours, text)
        return text

    def shown(self, text: str) -> str:
        """With the ports and sessions of the page."""
        for ours, its in self.pages.items():
            text = re.sub(rf"\b{ours}\b", its, text)
        return text

    def converse(self, typed: str, name: str) -> None:
        """A session of Python."""
        test = doctest.DocTestParser().get_doctest(typed, self.names, name, name, 0)
        report = io.StringIO()
        runner = doctest.DocTestRunner(optionflags=doctest.ELLIPSIS, verbose=False)
        runner.run(test, out=report.write, clear_globs=False)
        self.names.update(test.globs)
        assert not runner.failures, report.getvalue()

    def command(self, command: str, shown: str) -> None:
        """Run it; in a debugger, type what is typed there."""
        typed = re.findall(r"^\(Pdb\) (.*\n)", shown, re.MULTILINE)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(sys, "stdin", io.StringIO("".join(typed)))
            identity = self.directory / "leftfold-data/identity.json"
            if identity.exists():
                # In the replica's environment a command that folds the log need not start itself
                # again.
                patch.setenv("PYTHONHASHSEED", str(json.loads(identity.read_text())["hash_seed"]))
                patch.setenv("TZ", "UTC")
                patch.setenv("LC_ALL", "C.UTF-8")
            printed = self.run(self.typed(command))
        self.pages |= dict(zip(SESSION.findall(printed), SESSION.findall(shown), strict=False))
        same(re.sub(r"^(\(Pdb\) ).*\n", r"\1", shown, flags=re.MULTILINE), self.shown(printed))

    def run(self, command: str) -> str:
        """What a command prints."""
        program, *arguments = shlex.split(command, comments=True)
        if program == "leftfold" and arguments[0] == "run":
            return self.serve(arguments)
        if program == "leftfold" and arguments[0] == "web":
            return self.serve_pages(arguments)
        if command.startswith("python -m "):
            program, command = "", shlex.join([sys.executable, *arguments])
        if program not in ("leftfold", "python"):
            return subprocess.run(
                ["sh", "-c", command], check=True, capture_output=True, text=True
            ).stdout
        bytes_ = io.BytesIO()
        output = io.TextIOWrapper(bytes_, "utf-8", write_through=True)
        with contextlib.redirect_stdout(output):
            if program == "python":
                source = self.typed((self.directory / arguments[0]).read_text())
                exec(compile(source, arguments[0], "exec"), {"__name__": "__main__"})  # noqa: S102
            else:
                call(arguments)  # How it ends, its output says.
        return bytes_.getvalue().decode()

    def serve(self, arguments: list[str]) -> str:
        """Start a replica, unless it runs; what it prints until it is ready."""
        output, data = self.directory / "output.txt", self.directory / "leftfold-data"
        if arguments in [server.args[4:-2] for server in self.servers]:
            return output.read_text()
        if "--resp" in arguments:
            arguments[arguments.index("--resp") + 1] = "0"
        self.start(arguments, output)
        record = json.loads((data / "replica.json").read_text())
        self.pages |= {str(record[name]): port for name, port in PORTS.items() if record.get(name)}
        return output.read_text()

    def serve_pages(self, arguments: list[str]) -> str:
        """Start a web server for the replica; what it prints until it is ready."""
        output = self.directory / "web.txt"
        self.start([*arguments, "--connect", self.typed("127.0.0.1:7700")], output)
        self.pages[re.search(r"http://127.0.0.1:(\d+)", output.read_text())[1]] = "8080"
        return output.read_text()

    def start(self, arguments: list[str], output: Path) -> None:
        """Start a server on a free port, and wait until it is ready."""
        with output.open("wb") as file:
            server = subprocess.Popen(
                [sys.executable, "-P", "-m", "leftfold.tools", *arguments, "--port", "0"],
                stdout=file,
                stderr=file,
            )
        self.servers.append(server)

        def ready() -> bool:
            assert server.poll() is None, output.read_text()
            return "Ready on" in output.read_text()

        wait_until(ready, "the server is ready")

    def kill(self) -> None:
        """`kill -9` for whatever runs; the processes of a replica end with its supervisor."""
        for server in self.servers:
            server.kill()
            server.wait(DEADLINE_S)
        self.servers.clear()

    def stop(self) -> None:
        """Ctrl-C for whatever runs."""
        for server in self.servers:
            server.send_signal(signal.SIGINT)
        for server in self.servers:
            assert server.wait(DEADLINE_S) == 0
        self.servers.clear()


def understood(command: str) -> None:
    """Check that there is such a command, with these options."""
    program, *arguments = shlex.split(command, comments=True)
    if program == "leftfold":
        cli.parse_args(respell(cli, arguments), exit_on_error=False, print_error=False)


@pytest.fixture
def reader(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Reader]:
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    reader = Reader(tmp_path)
    for _, text in blocks(PAGE["README"]) + blocks(PAGE["message-classes"]):
        if FILE.match(text):
            reader.save(text)
    try:
        yield reader
        reader.stop()
    finally:
        reader.kill()
        for name, module in list(sys.modules.items()):
            if str(tmp_path) in str(getattr(module, "__file__", "")):
                del sys.modules[name]
    assert leavings(tmp_path / "leftfold-data") == []


def test_the_bank_of_the_readme_and_what_can_be_seen_of_it(reader: Reader) -> None:
    for page in BANK_PAGES:
        reader.read(PAGE[page])

    reader.kill()
    reader.run("leftfold run bank:app")

    assert '"cents": 70' in reader.run("leftfold state Account alice")


@pytest.mark.parametrize("pages", READINGS, ids=str)
def test_the_examples_do_what_the_pages_show(pages: tuple[str, ...], reader: Reader) -> None:
    for page in pages:
        reader.read(PAGE[page])


def test_every_page_with_examples_is_read() -> None:
    read = {*BANK_PAGES, *(page for pages in READINGS for page in pages)}
    with_examples = {
        page.stem for page in PAGES if any(language != "text" for language, _ in blocks(page))
    }

    assert with_examples - read == set()


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.stem)
def test_tables_have_headers_and_cells_of_at_most_two_sentences(page: Path) -> None:
    prose = re.sub(r"`[^`\n]+`", "Code", BLOCK.sub("", page.read_text()))
    for table in re.findall(r"(?:^\|.*\n)+", prose, re.MULTILINE):
        header, rule, *rows = table.splitlines()
        assert re.search(r"\w", header) and re.fullmatch(r"[|:\- ]+", rule), header
        for cell in "".join(rows).split("|"):
            assert len(re.findall(r"[.?!] +[\w\[*]", cell)) < 2, cell


def test_the_bank_of_the_readme_has_twenty_lines_or_fewer() -> None:
    (bank,) = [text for _, text in blocks(ROOT / "README.md") if text.startswith("# bank.py")]

    assert len([line for line in bank.splitlines()[1:] if line.strip()]) <= 20


def test_every_command_is_on_some_page() -> None:
    text = "".join(page.read_text() for page in PAGES if page.name != "cli.md")

    assert [name for name, _ in COMMANDS if f"leftfold {name}" not in text] == []


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.stem)
def test_what_a_page_names_is_there(page: Path) -> None:
    text = page.read_text()
    makefile = (ROOT / "Makefile").read_text()
    targets = set(re.findall(r"\bmake (?:VENV=\S+ )?([a-z]+)\b(?=`|\s+#|$)", text, re.MULTILINE))
    paths = {path for path in re.findall(r"`([\w.]+/[\w./]+)`", text) if "/x." not in path}

    for target in targets:
        assert re.search(rf"^{target}:", makefile, re.MULTILINE), f"make {target}"
    for path in paths:
        assert (ROOT / path).exists(), path
    for link, _, heading in re.findall(r"\]\(([^)#:]*)(#([^)]*))?\)", text):
        linked = page.parent / link if link else page
        assert linked.exists(), link
        titles = re.findall(r"^#+ (.*)$", linked.read_text(), re.MULTILINE) if heading else []
        slugs = [re.sub(r"[^\w\- ]", "", title.lower()).replace(" ", "-") for title in titles]
        assert not heading or heading in slugs, f"{link}#{heading}"
