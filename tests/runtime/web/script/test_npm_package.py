"""The npm package, as a React app uses it: packed, installed, type-checked, built by Vite and run."""

import json
import shutil
import subprocess
from pathlib import Path

import pytest
from browsers.chat_history import ChatHistory
from browsers.chromium import browser, stopped
from documentation.browsers_guide import examples, lamps, save_files
from documentation.react_guide import HelpDesk
from paths import APPS
from processes.command import leftfold
from processes.replica import replica
from processes.web_server import web_server
from services.nginx import nginx

from leftfold.runtime.web.script.npm_package import write_package
from leftfold.tools.cli import call

PACKAGES = (
    *("vite@8.4.6", "typescript@7.1.2", "react@19.3.1", "react-dom@19.3.1"),
    *("@types/react@19.3.5", "@types/react-dom@19.3.0", "esbuild@0.28.2"),
)
MAIN = """
import { StrictMode, useState } from "react";
import { createRoot } from "react-dom/client";
import { connect } from "leftfold";
import { useEvents, useLive, useStatus } from "leftfold/react";

const app = connect({ token: async () => "ann" });

function Chat() {
  const [room, setRoom] = useState("hall");
  const [texts, setTexts] = useState<string[]>([]);
  const { state, caller } = useStatus(app);
  const { data } = useLive(app.Room(room), "CountOf");
  const { error } = useLive(data && app.Room(room), "Sum", { numbers: [] });
  useEvents(app.Room, "Said", ({ text }, _, key) => setTexts(before => [...before, `${key}:${text}`]), { last: 9 });
  const said: number | string = data === undefined ? "loading" : data?.said ?? "empty";
  return <>
    <p id="shown">{[state, caller, room, said, texts.join(), error?.name].join("|")}</p>
    <button id="say" onClick={() => app.Room(room).ask("Say", { text: "hi" })} />
    <button id="move" onClick={() => setRoom("attic")} />
  </>;
}

createRoot(document.querySelector("main")!).render(<StrictMode><Chat /></StrictMode>);
"""
MISTAKES = """
import { connect } from "leftfold";
import { useEvents, useLive, usePaginated, usePresence } from "leftfold/react";

const room = connect().Room("hall");
// @ts-expect-error
useLive(room, "CountOff");
// @ts-expect-error
useLive(room, "Sum");
// @ts-expect-error
useLive(room, "CountOf").data?.heard;
// @ts-expect-error
useEvents(room, "Said", ({ words }) => words);
usePresence(room, "Say", "Leave", { enterFields: { text: "hi" } });
// @ts-expect-error
usePresence(room, "Say", "Leave", { enterFields: { words: "hi" } });
// @ts-expect-error
room.presence("Say", "CountOf");
room.ask("Say", { text: "hi" }, { optimistic: update => update(room, "CountOf", count => count && { ...count, said: count.said + 1 }) });
// @ts-expect-error
room.ask("Say", { text: "hi" }, { optimistic: update => update(room, "CountOf", count => count?.said) });
// @ts-expect-error
room.ask("Say", { text: "hi" }, { optimistic: update => update(room, "CountOff", count => count) });
// @ts-expect-error
usePaginated(room, "CountOf", {});
"""
CHAT_MISTAKES = """
import { connect } from "leftfold";
import { useLive, usePaginated, usePending, usePresence } from "leftfold/react";

const app = connect(), channel = app.Channel("general");
channel.paginate("latest", {}, () => {}, { cursor: line => [line.number, line.id] });
usePaginated(channel, "latest", {}, { cursor: line => [line.number, line.id] as const, keepPrevious: true }).isStale;
useLive(channel, "latest", { limit: 1 }, { keepPrevious: true }).isStale;
// @ts-expect-error
channel.paginate("latest", {}, () => {}, { cursor: line => line.number });
// @ts-expect-error
usePaginated(channel, "latest", {}, { cursor: line => [line.id, line.number] });
usePresence(channel, "say", "say", { enterFields: { text: "hi" }, leaveFields: { text: "bye" } });
// @ts-expect-error
usePresence(channel, "say", "say");
// @ts-expect-error
channel.presence("say", "say", { enterFields: { text: "hi" } });
usePending(app)[0].fields.text.length;
// @ts-expect-error
usePending(app)[0].fields.txet;
// @ts-expect-error
app.pending[0].name === "sya";
"""
GUIDE_MAIN = """
import { createRoot } from "react-dom/client";
import { Lot } from "./lot.jsx";

window.bid = cents => fetch("/ask/Lot/lamp/bid", { method: "POST", headers: { "Idempotency-Key": crypto.randomUUID() }, body: JSON.stringify({ cents }) });
createRoot(document.querySelector("main")).render(<Lot id="lamp" />);
"""
BOARD = """
import { StrictMode } from "react";
import { createRoot } from "react-dom/client";
import { connect } from "leftfold";
import { usePaginated, usePending } from "leftfold/react";

const board = connect({ token: "ann" }).Board("react");
board.ask("fill", { count: 5 });
board.paginate("first", {}, cards => { document.title = cards?.[0].title ?? ""; });
const archive = () => board.ask("move", { id: 1, column: "archive" }, {
  optimistic: update => update(board, "first", cards => cards && cards.filter(({ id }) => id !== 1)),
}).catch(() => {});

export function useTypes(): string {
  // @ts-expect-error
  usePaginated(board, "first", {}, { cursor: card => card.number });
  return usePending(connect())[0].name;
}

function Cards() {
  const { data, hasMore, loadMore } = usePaginated(board, "first", {}, { pageSize: 3 });
  return <>
    <p id="shown">{data?.map(({ id }) => id).join("")}{hasMore && "+"}</p>
    <button id="more" onClick={loadMore} />
    <button id="archive" onClick={archive} />
  </>;
}

createRoot(document.querySelector("main")!).render(<StrictMode><Cards /></StrictMode>);
"""
OPTIONS = {
    "strict": True,
    "noEmit": True,
    "jsx": "react-jsx",
    "target": "es2022",
    "moduleResolution": "bundler",
    "module": "esnext",
}


def run(directory: Path, *command: str) -> "subprocess.CompletedProcess[str]":
    return subprocess.run(
        command, cwd=directory, capture_output=True, text=True, timeout=200, check=False
    )


def succeed(directory: Path, *command: str) -> None:
    done = run(directory, *command)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.fixture(scope="module")
def project(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory in which the package, React and Vite are installed."""
    directory = tmp_path_factory.mktemp("react")
    if not shutil.which("npm") or run(directory, "node", "--version").stdout < "v26":
        pytest.skip("needs npm, and Node.js 26")
    (directory / "package.json").write_text('{"type": "module"}')
    write_package(archive := directory / "leftfold.tgz")
    npm_flags = (
        "--no-audit",
        "--no-fund",
        "--ignore-scripts",
        "--prefer-offline",
        "--fetch-retries=0",
        "--fetch-timeout=30000",
    )
    if (installed := run(directory, "npm", "install", *npm_flags, *PACKAGES)).returncode:
        pytest.skip(f"needs the npm registry: {installed.stderr[-200:]}")
    succeed(directory, "npm", "install", *npm_flags, str(archive))
    return directory


@pytest.mark.long
def test_a_react_app_is_checked_built_and_run(
    project: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (project / "main.tsx").write_text(MAIN)
    (project / "mistakes.ts").write_text(MISTAKES)
    (project / "index.html").write_text(
        '<main></main><script type="module" src="/main.tsx"></script>'
    )
    monkeypatch.chdir(APPS)
    assert call(["types", "whispers:app", "--output", str(project / "app.d.ts")]) == 0
    for files, paths in (
        (["main.tsx", "mistakes.ts"], {"leftfold": ["./app.d.ts"]}),
        (["main.tsx"], {}),
    ):
        config = {"compilerOptions": OPTIONS | {"paths": paths}, "files": files}
        (project / "tsconfig.json").write_text(json.dumps(config))
        succeed(project, "node_modules/.bin/tsc")
    monkeypatch.setenv("NODE_ENV", "development")  # Only then does StrictMode run effects twice.
    succeed(project, "node_modules/.bin/vite", "build")

    options = ("--static", str(project / "dist"), "--caller", "whispers:who")
    with (
        replica(tmp_path / "data", "whispers:app") as running,
        web_server(tmp_path, f"127.0.0.1:{running.port}", *options, app="whispers:app") as server,
        browser() as chromium,
    ):
        page = chromium.open(server.url)
        page.wait("shown.textContent === 'live|ann|hall|empty||'")
        page.run("say.click()")
        page.wait("shown.textContent === 'live|ann|hall|1|hall:hi|Rejected'")
        page.run("move.click()")
        page.wait("shown.textContent === 'live|ann|attic|empty|hall:hi|'")

        assert page.errors == []


@pytest.mark.long
def test_the_types_check_cursors_presence_and_pending_calls(project: Path) -> None:
    (root := project / "chat").mkdir()
    save_files(root)
    (root / "mistakes.ts").write_text(CHAT_MISTAKES)
    assert leftfold("types", "chat:app", "--output", "app.d.ts", cwd=root).returncode == 0
    options = OPTIONS | {"paths": {"leftfold": ["./app.d.ts"]}, "lib": ["es2022"], "types": []}
    (root / "tsconfig.json").write_text(json.dumps({"compilerOptions": options}))
    succeed(project, "node_modules/.bin/tsc", "--project", "chat")


@pytest.mark.campaign
def test_the_component_of_the_guide_shows_the_price(project: Path, tmp_path: Path) -> None:
    save_files(tmp_path)
    (component,) = examples("jsx")
    (root := project / "guide").mkdir()
    (root / "lot.jsx").write_text(component)
    (root / "main.jsx").write_text(GUIDE_MAIN)
    (root / "index.html").write_text('<main></main><script type="module" src="/main.jsx"></script>')
    (root / "vite.config.js").write_text('export default { esbuild: { jsx: "automatic" } };')
    succeed(project, "node_modules/.bin/vite", "build", "guide")

    with lamps(tmp_path, "--static", str(root / "dist")) as server, browser() as chromium:
        page = chromium.open(server.url)
        page.wait("document.body.innerText.trim() === '0 (live)'")
        page.run("bid(300)")
        page.wait("document.body.innerText.trim() === '300 (live)'")
        page.run("bid(400)")  # The subscription is certain to precede this bid.
        page.wait("document.title === 'a guest leads'")

        assert page.errors == []


@pytest.mark.long
def test_a_paginated_list_has_types_loads_more_and_shows_optimistic_updates(
    project: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (root := project / "board").mkdir()
    (root / "main.tsx").write_text(BOARD)
    (root / "index.html").write_text('<main></main><script type="module" src="/main.tsx"></script>')
    monkeypatch.chdir(APPS)
    assert call(["types", "kanban:app", "--output", str(root / "app.d.ts")]) == 0
    options = OPTIONS | {"paths": {"leftfold": ["./app.d.ts"]}}
    (root / "tsconfig.json").write_text(json.dumps({"compilerOptions": options}))
    succeed(project, "node_modules/.bin/tsc", "--project", "board")
    succeed(project, "node_modules/.bin/vite", "build", "board")

    flags = "--static", str(root / "dist"), "--caller", "kanban:who"
    with (
        replica(tmp_path / "data", "kanban:app") as running,
        web_server(tmp_path, f"127.0.0.1:{running.port}", *flags, app="kanban:app") as server,
        browser() as chromium,
    ):
        page = chromium.open(server.url)
        page.wait("shown.textContent === '012+' && document.title === 'Card number 0'")
        page.run("more.click()")
        page.wait("shown.textContent === '01234'")
        with stopped(server.process.pid):
            page.run("archive.click()")
            page.wait("shown.textContent === '0234'")
        page.wait("shown.textContent === '01234'")

        assert page.errors == []


@pytest.mark.long
@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(seed, marks=pytest.mark.long if seed else pytest.mark.campaign)
        for seed in range(6)
    ],
)
def test_every_frame_of_a_chat_is_right(project: Path, tmp_path: Path, seed: int) -> None:
    shutil.copy(Path(__file__).with_name("chat_page.jsx"), project)
    (pages := tmp_path / "pages").mkdir()
    (pages / "index.html").write_text(
        '<main></main><script type="module" src="/chat_page.js"></script>'
    )
    flags = "--bundle", "--format=esm", "--jsx=automatic", "--minify", f"--outdir={pages}"
    succeed(project, "node_modules/.bin/esbuild", "chat_page.jsx", *flags)

    with ChatHistory(tmp_path, seed) as history:
        history.start(pages)
        history.play()

        texts = history.texts()
        assert len(texts) == len({*texts})
        for tab in history.tabs:
            record = tab.run("record")
            print(record["frames"], "frames;", {*record["outcomes"].values()})
            assert (record["problems"], tab.errors) == ([], [])
            assert record["frames"] > 20 and record["staleFrames"] > 0
            for text, outcome in record["outcomes"].items():
                assert outcome == "ran" or not text.startswith("patient")
                assert outcome == "Unknown" or (text in texts) == (outcome == "ran")


def submit(page, name: str, text: str) -> None:
    field = f"document.querySelector('[name={name}]')"
    page.wait(f"{field}.value = {text!r}, {field}.form.requestSubmit(), true")


@pytest.mark.campaign
def test_the_help_desk_of_the_guide_runs_behind_nginx(project: Path, tmp_path: Path) -> None:
    lengths = "[...document.querySelectorAll('ul')].map(list => list.children.length).join()"
    says = "document.body.innerText.includes({!r})".format
    with HelpDesk(project / "desk") as desk, browser() as chromium:
        desk.write_project()
        succeed(project, "node_modules/.bin/tsc", "--project", "desk")
        succeed(project, "node_modules/.bin/vite", "build", "desk/web", "--outDir=../dist")
        desk.start(tmp_path / "data")
        config = desk.nginx_configuration()
        page, other_tab = tabs = chromium.open(), chromium.open()
        for tab in tabs:
            tab.call("Security.setIgnoreCertificateErrors", ignore=True)

        for header in ("Upgrade", "Connection"):
            with nginx(tmp_path, config.replace(f"proxy_set_header {header}", "#")):
                page.go(f"{desk.url}/without/{header}")
                page.wait(says("a proxy must pass on the headers Upgrade and Connection"))

        with nginx(tmp_path, config):
            submit(page, "user", "ann")
            page.wait(says("Only agents see tickets."))
            submit(page, "subject", "Printer")
            desk.appoint_agent()
            page.wait(f"{lengths} === '1,0'")

        # The agent solves the ticket offline, and the session expires meanwhile.
        page.wait(says("the connection was closed"))
        page.run("document.querySelector('li button').click()")
        page.wait(f"{lengths} === '0,1'")
        desk.logins.users.clear()

        with nginx(tmp_path, config):
            submit(page, "user", "ann")
            page.wait(f"{lengths} === '0,1'")
            other_tab.go(desk.url)
            other_tab.wait(f"{lengths} === '0,1'")
            page.run("document.querySelector('header button').click()")
            for tab in tabs:
                tab.wait(f"{says('Log in')} && !{says('Printer')}")
                assert tab.errors == []
