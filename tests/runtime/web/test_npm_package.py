"""The npm package, as a React app uses it: packed, installed, type-checked, built by Vite and run."""

import json
import shutil
import subprocess
from pathlib import Path

import pytest
from browser import browser
from paths import APPS, ROOT
from replica import replica
from web_server import web_server

from leftfold.tools.cli import call

PACKAGES = (
    *("vite@6.4.6", "typescript@5.9.3", "react@19.3.1", "react-dom@19.3.1"),
    *("@types/react@19.3.4", "@types/react-dom@19.3.0"),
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
import { useEvents, useLive } from "leftfold/react";

const room = connect().Room("hall");
// @ts-expect-error
useLive(room, "CountOff");
// @ts-expect-error
useLive(room, "Sum");
// @ts-expect-error
useLive(room, "CountOf").data?.heard;
// @ts-expect-error
useEvents(room, "Said", ({ words }) => words);
"""
OPTIONS = {
    "strict": True,
    "noEmit": True,
    "jsx": "react-jsx",
    "target": "es2022",
    "moduleResolution": "bundler",
    "module": "esnext",
}


@pytest.mark.campaign
def test_a_react_app_is_checked_built_and_run(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def run(*command: str) -> "subprocess.CompletedProcess[str]":
        return subprocess.run(
            command, cwd=tmp_path, capture_output=True, text=True, timeout=200, check=False
        )

    def succeed(*command: str) -> None:
        done = run(*command)
        assert done.returncode == 0, done.stdout + done.stderr

    if not shutil.which("npm") or run("node", "--version").stdout < "v18":
        pytest.skip("needs npm, and Node.js 18")
    (tmp_path / "package.json").write_text('{"type": "module"}')
    succeed("npm", "pack", str(ROOT / "runtime/web"))
    (archive,) = tmp_path.glob("leftfold-*.tgz")
    quick = (
        "--no-audit",
        "--no-fund",
        "--ignore-scripts",
        "--prefer-offline",
        "--fetch-retries=0",
        "--fetch-timeout=30000",
    )
    if (installed := run("npm", "install", *quick, *PACKAGES)).returncode:
        pytest.skip(f"needs the npm registry: {installed.stderr[-200:]}")
    succeed("npm", "install", *quick, str(archive))
    (tmp_path / "main.tsx").write_text(MAIN)
    (tmp_path / "mistakes.ts").write_text(MISTAKES)
    (tmp_path / "index.html").write_text(
        '<main></main><script type="module" src="/main.tsx"></script>'
    )
    monkeypatch.chdir(APPS)
    assert call(["types", "whispers:app", "--output", str(tmp_path / "app.d.ts")]) == 0
    for files, paths in (
        (["main.tsx", "mistakes.ts"], {"leftfold": ["./app.d.ts"]}),
        (["main.tsx"], {}),
    ):
        config = {"compilerOptions": OPTIONS | {"paths": paths}, "files": files}
        (tmp_path / "tsconfig.json").write_text(json.dumps(config))
        succeed("node_modules/.bin/tsc")
    monkeypatch.setenv("NODE_ENV", "development")  # Only then does StrictMode run effects twice.
    succeed("node_modules/.bin/vite", "build")

    options = ("--static", str(tmp_path / "dist"), "--caller", "whispers:who")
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
