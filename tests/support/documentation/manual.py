"""Types the examples of the manual as a reader would, in an empty directory.

A block's language says what to do with it:

    python     run it; with the first line `# name.py`, save it, and something must use it later
    pycon      type it into one Python session, and compare the answers
    text       after a Python block, compare it with what that block printed
    console    run each `$ command`, and compare its output
    sh         run each command, which must succeed
    toml       save it as leftfold.toml, or under the name in its first comment
    json       parse it
    html       save it under the name in its first comment

Servers keep running in the background. `...` in an output matches anything. A page's ports stand for
free ones, and nothing connects to an address that the test did not open.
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
from collections import deque
from pathlib import Path
from typing import Any

import pytest
from attrs import define, field, frozen
from paths import ROOT
from processes.replica import DEADLINE_S, wait_until
from processes.turns import CLUSTER_TURNS

from leftfold.tools.cli import call

TESTS_README = ROOT / "tests/README.md"
BLOCK = re.compile(
    r"^( *)```(\w*)\n(.*?)^\1```$|(?<=\n\n)((?:    [^\n]*\n)+)", re.MULTILINE | re.DOTALL
)
FILE = re.compile(r"(?:#|<!--) ([\w./]+\.(?:py|html|toml))(?: -->)?\n")
COMMAND = re.compile(r"^\$ (.*)\n((?:(?!\$ ).*\n)*)", re.MULTILINE)
SESSION = re.compile(r"\b[0-9a-f]{32}\b")
ADDRESS = re.compile(r"(?:127\.0\.0\.\d+|localhost)(?::(\d+))?")
LENIENT = doctest.ELLIPSIS | doctest.NORMALIZE_WHITESPACE

LISTENING = {"run": "7700", "dev": "7700", "up": "7700", "web": "8080"}
LISTENING |= {"console": "7780", "metrics": "9464"}
"""The commands that listen, and their default ports."""
CONNECTING = (
    "call",
    "set",
    "jobs",
    "web",
    "work",
    "effects",
    "parked",
    "quarantined",
    "restored",
    "export",
    "import",
    "streams",
    "dead-letters",
)
"""The commands that connect to port 7700 by default."""
TOOLS = ("cat", "curl", "echo", "printf", "rm", "sed")
"""The other programs that an example may run."""


@frozen
class Step:
    """A code block, or one command of a block."""

    page: str
    language: str
    text: str
    output: str | None = None
    """What the page says that it prints."""

    def __str__(self) -> str:
        return f"{self.page}: {self.text.strip().splitlines()[0]}"


def name_of(page: Path) -> str:
    return "tests" if page == TESTS_README else page.stem


def steps_of(page: Path) -> list[Step]:
    """Everything on a page that is set as code, in order."""
    name = name_of(page)
    steps: list[Step] = []
    for _, language, text, indented in BLOCK.findall(page.read_text()):
        if language == "console":
            assert text.startswith("$ "), text
            steps += [Step(name, "sh", *typed) for typed in COMMAND.findall(text)]
        elif language == "sh":
            steps += [Step(name, "sh", line) for line in text.replace("\\\n", "").splitlines()]
        elif language == "text" and steps and is_script(steps[-1]) and steps[-1].output is None:
            steps.append(Step(name, "python", steps.pop().text, text))
        else:
            steps.append(Step(name, language, text or indented))
    return steps


def readme_file(name: str) -> str:
    """The text of a file that the README asks the reader to save."""
    (text,) = [step.text for step in steps_of(PAGE["README"]) if step.text.startswith(f"# {name}")]
    return text


def is_script(step: Step) -> bool:
    return step.language == "python" and not FILE.match(step.text)


def assert_same(shown: str, printed: str) -> None:
    """Compare an output with what the page shows."""
    matches = doctest.OutputChecker().check_output(shown, printed, LENIENT)
    assert matches, f"{shown}\n-- but it is --\n{printed}"


def replace_words(text: str, replacements: dict[str, str]) -> str:
    words = "|".join(map(re.escape, sorted(replacements, key=len, reverse=True)))
    pattern = rf"(?<![\w-])(?:{words})(?![\w-])"
    return re.sub(pattern, lambda word: replacements[word[0]], text) if words else text


@frozen
class Server:
    """A command that keeps running."""

    command: str
    process: "subprocess.Popen[bytes]"
    log: Path

    def wait_for(self, pattern: str) -> re.Match[str]:
        def search() -> re.Match[str] | None:
            assert self.process.poll() is None, self.log.read_text()
            return re.search(pattern, self.log.read_text())

        return wait_until(search, f"{self.command} prints {pattern}")


@define
class Reader:
    """Follows pages in the current directory."""

    directory: Path
    steps: deque[Step]
    actual: dict[str, str] = field(factory=dict)
    """What to type in place of a port, a path or an id on the page."""
    reused: dict[str, str] = field(factory=dict)
    """The ports on which a server is to listen again, in place of a free one."""
    names: dict[str, Any] = field(factory=lambda: {"__name__": "__main__"})
    servers: list[Server] = field(factory=list)
    unused: set[str] = field(factory=set)
    """The modules that were saved, and that no command has named."""

    def follow(self, until: str | None = None) -> None:
        """Take the remaining steps, or those before the next one that starts with `until`."""
        while self.steps and not (until and self.steps[0].text.startswith(until)):
            self.take_step()
        assert self.steps or not until, f"no step starts with {until}"

    def take_step(self) -> None:
        step = self.steps.popleft()
        text = replace_words(step.text, self.actual)
        match step.language:
            case "python" | "html" | "toml" if FILE.match(text):
                self.save(step.text)
            case "python":
                self.compare(step.output or "", self.execute(text, step.page, self.names))
            case "pycon":
                self.converse(text, step.page)
            case "toml":
                (self.directory / "leftfold.toml").write_text(step.text)
                self.unused -= set(re.findall(r'"(\w+):', step.text))
            case "json":
                json.loads(text)
            case "sh":
                self.command(step)
            case _:
                pytest.fail(f"nothing runs {step}")

    def save(self, text: str) -> None:
        """Write a file under the name in its first line."""
        path = self.directory / FILE.match(text)[1]
        path.parent.mkdir(exist_ok=True)
        path.write_text(text)
        if path.suffix == ".py":
            self.unused.add(path.stem)

    def compare(self, shown: str, printed: str) -> None:
        self.actual |= dict(zip(SESSION.findall(shown), SESSION.findall(printed), strict=False))
        assert_same(replace_words(shown, self.actual), printed)

    def execute(self, source: str, name: str, names: dict[str, Any]) -> str:
        with contextlib.redirect_stdout(io.StringIO()) as output:
            exec(compile(source, name, "exec"), names)  # noqa: S102
        return output.getvalue()

    def converse(self, text: str, name: str) -> None:
        test = doctest.DocTestParser().get_doctest(text, self.names, name, name, 0)
        report = io.StringIO()
        runner = doctest.DocTestRunner(optionflags=doctest.ELLIPSIS, verbose=False)
        runner.run(test, out=report.write, clear_globs=False)
        self.names.update(test.globs)
        assert not runner.failures, report.getvalue()

    def command(self, step: Step) -> None:
        """Run it; in a debugger, type what the page types there."""
        shown = step.output or ""
        with pytest.MonkeyPatch.context() as patch:
            typed = re.findall(r"^\(Pdb\) (.*\n)", shown, re.MULTILINE)
            patch.setattr(sys, "stdin", io.StringIO("".join(typed)))
            # Outside the replica's environment, a command that replays the log would exec itself.
            for identity in sorted(self.directory.glob("leftfold-*/**/identity.json"))[:1]:
                patch.setenv("PYTHONHASHSEED", str(json.loads(identity.read_text())["hash_seed"]))
                patch.setenv("TZ", "UTC")
                patch.setenv("LC_ALL", "C.UTF-8")
            printed = self.run(step.text, must_succeed=step.output is None)
        if step.output is not None:
            self.compare(re.sub(r"^(\(Pdb\) ).*\n", r"\1", shown, flags=re.MULTILINE), printed)

    def run(self, command: str, *, must_succeed: bool = True) -> str:
        """What a command prints; for a server, what it prints until it is ready."""
        self.unused -= set(re.findall(r"\w+", command))
        program, *arguments = shlex.split(command, comments=True)
        if program == "leftfold":
            return self.leftfold(arguments, must_succeed)
        if arguments[:2] == ["-m", "pytest"]:
            self.unused = {name for name in self.unused if not name.startswith("test_")}
            command = shlex.join([sys.executable, *arguments])
        elif program == "python":
            source = replace_words((self.directory / arguments[0]).read_text(), self.actual)
            return self.execute(source, arguments[0], {"__name__": "__main__"})
        else:
            assert program in TOOLS, f"a test must not run {command}"
            assert not any(argument.startswith("/") for argument in arguments), command
            if program == "curl":
                command = self.local(command)
        ran = subprocess.run(command, shell=True, capture_output=True, text=True, check=False)
        assert ran.returncode == 0, ran.stdout + ran.stderr
        return ran.stdout

    def local(self, text: str) -> str:
        """With the test's own addresses and paths, which are the only ones allowed."""
        text = replace_words(text, self.actual)
        for port in ADDRESS.findall(text):
            assert any(port in actual for actual in self.actual.values()), text
        assert not re.search(rf"(^|\s)/(?!{self.directory.parts[1]})|10\.0\.|bank-\d:", text)
        return text

    def leftfold(self, arguments: list[str], must_succeed: bool) -> str:
        name, command = arguments[0], shlex.join(arguments)
        if name in CONNECTING and "--connect" not in arguments:
            arguments += ["--connect", "127.0.0.1:7700"]
        is_printing = {"--alerts", "--dashboard", "--once", "--command"} & {*arguments}
        is_server = name in (*LISTENING, "work", "export", "import") or "--every" in arguments
        if is_server and not is_printing:
            return self.serve(command, arguments)
        output = io.TextIOWrapper(io.BytesIO(), "utf-8", write_through=True)
        with contextlib.redirect_stdout(output):
            code = call([*map(self.local, arguments)])
        printed = output.buffer.getvalue().decode()
        assert code == 0 or not must_succeed, f"{command}\n{printed}"
        return printed

    def serve(self, command: str, arguments: list[str]) -> str:
        """Start a server on free ports, unless it is running."""
        name = arguments[0]
        for server in self.servers:
            if server.command == command:
                return server.log.read_text()
        if name == "up":
            CLUSTER_TURNS.wait()
        if name in LISTENING and "--port" not in arguments:
            arguments += ["--port", LISTENING[name]]
        ports = {}
        for option in {"--port", "--resp", "--web"} & {*arguments}:
            index = arguments.index(option) + 1
            ports[option], arguments[index] = (
                arguments[index],
                self.reused.get(arguments[index], "0"),
            )
        server = self.start(
            command, [sys.executable, "-P", "-m", "leftfold.tools", *map(self.local, arguments)]
        )
        if name in ("run", "dev"):
            self.actual[ports["--port"]] = server.wait_for(r"Ready on [\d.]+:(\d+)")[1]
            if "--resp" in ports:
                self.actual[ports["--resp"]] = server.wait_for(r"Redis.*? port (\d+)")[1]
            if "--web" in ports:
                self.actual[ports["--web"]] = server.wait_for(r"http://[\d.]+:(\d+)\D")[1]
        elif name in ("web", "console", "metrics"):
            self.actual[ports["--port"]] = server.wait_for(r"http://[\d.]+:(\d+)\D")[1]
        else:
            server.wait_for("\n")
        return server.log.read_text()

    def start(self, command: str, arguments: list[str]) -> Server:
        log = self.directory / f"output-{len([*self.directory.glob('output-*')])}.log"
        with log.open("wb") as file:
            process = subprocess.Popen(arguments, stdout=file, stderr=file)
        self.servers.append(Server(command, process, log))
        return self.servers[-1]

    def kill(self) -> None:
        """`kill -9` for all servers; a replica's processes die with its supervisor."""
        while self.servers:
            process = self.servers.pop().process
            process.kill()
            process.wait(DEADLINE_S)

    def stop(self, count: int | None = None) -> None:
        """Ctrl-C for all servers, or for the last `count`."""
        for _ in range(count or len(self.servers)):
            server = self.servers[-1]
            server.process.send_signal(signal.SIGINT)
            assert server.process.wait(DEADLINE_S) == 0, server.log.read_text()
            self.servers.pop()


DOCS = sorted((ROOT / "docs").rglob("*.md"))
TOP_LEVEL = ("README", "ARCHITECTURE", "CONTRIBUTING", "CHANGELOG")
PAGES = [*(ROOT / f"{name}.md" for name in TOP_LEVEL), TESTS_README, *DOCS]
PAGE = {name_of(page): page for page in PAGES}
