"""Which installer an image runs for each kind of project."""

from pathlib import Path

import pytest

from leftfold.tools.deployment import install_project

PROJECT = '[project]\nname = "stays"\ndependencies = ["holidays"]\n'


@pytest.fixture
def install(tmp_path, monkeypatch):
    """Runs both steps on a project with these files, and returns their commands."""
    commands = []
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(install_project, "_run", lambda *words: commands.append(" ".join(words)))
    monkeypatch.setattr(install_project.sysconfig, "get_path", lambda _: tmp_path)

    def run(files):
        for name, text in files.items():
            Path(name).write_text(text)
        install_project.install_libraries(Path("tools"))
        install_project.install_code(Path("tools"))
        return commands

    return run


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        ({}, []),
        ({"pyproject.toml": "[tool.ruff]"}, []),
        ({"pyproject.toml": PROJECT + "[build-system]"}, ["holidays", "--editable ."]),
        ({"pyproject.toml": PROJECT, "poetry.lock": "", "requirements.txt": ""}, ["--requirement"]),
        ({"uv.lock": "", "requirements.txt": ""}, ["--requirement"]),
        ({"pyproject.toml": "[build-system]", "requirements.txt": ""}, ["--requirement"]),
        ({"pyproject.toml": PROJECT, "uv.lock": ""}, ["uv>=", "--no-install-local", "--frozen"]),
    ],
)
def test_one_declaration_counts(install, files, expected):
    for words, command in zip(expected, install(files), strict=True):
        assert words in command


@pytest.mark.parametrize(
    ("files", "remedy"),
    [
        ({"poetry.lock": ""}, "export it"),
        ({"pyproject.toml": "[tool.uv.sources]\npricing = {workspace = true}"}, "uv lock"),
    ],
)
def test_no_declaration_is_ignored(install, files, remedy):
    with pytest.raises(SystemExit, match=remedy):
        install(files)


def test_a_src_folder_is_on_the_path(install, tmp_path):
    Path("src").mkdir()
    install({})
    assert Path("project-src.pth").read_text() == f"{tmp_path / 'src'}\n"


@pytest.mark.long
def test_a_lock_file_that_misses_a_requirement_is_refused(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(install_project, "_sync", lambda _: None)
    Path("uv.lock").write_text('[[package]]\nname = "stays"\nsource = {virtual = "."}')
    project = '[project]\ndependencies = ["Leftfold[web]>99", "absent; os_name == \'nt\'", "{}"]'
    Path("pyproject.toml").write_text(project.format("attrs>=20"))
    install_project.install_code(Path("tools"))
    Path("pyproject.toml").write_text(project.format("attrs>=999"))
    with pytest.raises(SystemExit, match="uv lock"):
        install_project.install_code(Path("tools"))
