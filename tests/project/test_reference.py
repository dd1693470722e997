"""The generated pages of the manual are current, and the site lists every page."""

import inspect
import re

from paths import ROOT

import leftfold
from leftfold.tools.reference import pages


def test_the_reference_is_not_stale():
    for name, text in pages().items():
        assert (ROOT / "docs" / name).read_text() == text, "run `make docs`"


def test_every_public_class_and_function_has_a_docstring():
    values = [getattr(leftfold, name) for name in leftfold.__all__]
    defined = [value for value in values if inspect.isclass(value) or inspect.isfunction(value)]

    assert len(defined) > 50 and [value for value in defined if not value.__doc__] == []


def test_the_site_and_the_readme_list_every_page():
    names = {str(page.relative_to(ROOT).with_suffix("")) for page in ROOT.glob("docs/**/*.md")}

    assert set(re.findall(r"(docs/[\w/-]+)", (ROOT / "docs/index.rst").read_text())) == names
    assert set(re.findall(r"(docs/[\w/-]+)\.md", (ROOT / "README.md").read_text())) == names
