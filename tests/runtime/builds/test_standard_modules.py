"""No module of the standard library is taken for one of the app."""

import sys
import sysconfig
from importlib.util import find_spec

from leftfold.runtime.builds.source_finder import SourceLoader, without_bytecode


def test_the_module_that_zoneinfo_brings_is_left_to_python(monkeypatch):
    name = sysconfig._get_sysconfigdata_name()
    monkeypatch.delitem(sys.modules, name, raising=False)
    with without_bytecode("shop"):
        assert not isinstance(find_spec(name).loader, SourceLoader)
