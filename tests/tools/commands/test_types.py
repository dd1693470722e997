"""`leftfold types`: the TypeScript declarations of an app."""

from pathlib import Path

import pytest
from paths import APPS

from leftfold.tools.cli import call


@pytest.fixture(autouse=True)
def in_the_apps_directory(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(APPS)


def test_calls_replies_and_events_have_the_types_that_the_page_sees(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert call(["types", "echoing:app"]) == 0
    text = capsys.readouterr().out

    for line in (
        'ask(command: "Count", fields: Count, options?: AskOptions): Promise<null>;',
        'query(query: "ClicksOf", fields?: ClicksOf): Promise<Clicks>;',
        "by_number: Map<number, Array<PointToSend>>;",
        "by_number: Map<number, Array<Point>>;",
        "by_name: Map<string, number> | Record<string, number>;",
        "label?: string;",
        "label: string;",
        'colour: "red" | "blue";',
        "maybe: null | number;",
        "price: string;",
        "raw: Uint8Array;",
    ):
        assert f"  {line}\n" in text, line
    assert 'on(event: "Counted", take: (event: Counted, at: string, key: number) => void' in text
    assert "Forget" not in text


def test_integers_are_bigint_on_demand(tmp_path: Path) -> None:
    assert call(["types", "echoing:app", "--bigint", "--output", f"{tmp_path}/app.d.ts"]) == 0
    text = (tmp_path / "app.d.ts").read_text()

    assert "  click: number | bigint;\n" in text
    assert "  clicks: Array<bigint>;\n" in text


def test_an_app_that_exposes_nothing_to_browsers_gets_a_hint(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert call(["types", "counting:app"]) == 1
    assert "list its commands, queries and events" in capsys.readouterr().err


def test_methods_have_plain_replies_and_functions_belong_to_the_app(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert call(["types", "tips:app"]) == 0
    actors, _, app = capsys.readouterr().out.partition("export interface Leftfold extends")

    assert 'ask(command: "tip", fields?: JarTip, options?: AskOptions): Promise<number>;' in actors
    assert 'query(query: "fullest", fields?: AppFullest): Promise<Array<[string, number]>>;' in app
