"""The pytest plugin of runs that take minutes. It prints each failure as soon as it happens, and the
slowest files at the end. A file's time includes its fixtures, but no wait for a cluster's turn.
"""

import os
from collections import Counter
from collections.abc import Generator

import pytest
from processes.turns import CLUSTER_TURNS

FILES_SHOWN = 20


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    report.duration = max(0.0, report.duration - CLUSTER_TURNS.waited_s)
    CLUSTER_TURNS.waited_s = 0.0
    return report


class RunReport:
    def __init__(self, terminal: pytest.TerminalReporter) -> None:
        self.terminal = terminal
        self.times_s: Counter[str] = Counter()

    @pytest.hookimpl(trylast=True)
    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self.times_s[report.fspath] += report.duration
        if report.failed:
            self.terminal.write_sep("_", report.nodeid, red=True)
            self.terminal.write_line(report.longreprtext)
            self.terminal.flush()

    def pytest_terminal_summary(self) -> None:
        title = f"the slowest files, of {self.times_s.total():.0f} s in all workers"
        self.terminal.write_sep("=", title)
        for file, time_s in self.times_s.most_common(FILES_SHOWN):
            self.terminal.write_line(f"{time_s:6.1f} s  {file}")


@pytest.hookimpl(trylast=True)
def pytest_configure(config: pytest.Config) -> None:
    if "PYTEST_XDIST_WORKER" not in os.environ:
        terminal = config.pluginmanager.get_plugin("terminalreporter")
        config.pluginmanager.register(RunReport(terminal))
