"""Rules for all tests: no module is imported twice, and on CI only the tests listed here may
skip."""

import gc
import logging
import os
import random
import signal
import sys
from collections.abc import Generator
from decimal import localcontext
from importlib.util import find_spec
from types import ModuleType

import pytest
from campaign_length import run_seed
from hypothesis import HealthCheck, settings
from imported_modules import restore_modules
from paths import DATA, SUPPORT
from processes.turns import CLUSTER_TURNS, LOCK_VARIABLE, in_starting_order, starts_a_cluster

from leftfold.actors import App  # noqa: F401 - or a test might be the first to import it, and unload it
from leftfold.actors.codec import set_order
from leftfold.actors.module_watch.watch import ModuleWatch
from leftfold.actors.protocol.entry_rules import RUNNING_ENTRY, EntryRules
from leftfold.runtime.start_time import shorten_start
from leftfold.runtime.trackers.outlets import muted_outlets

TEST_APPS = {file.stem for file in (SUPPORT / "apps").glob("*.py")}
MAY_SKIP_ON_CI = {
    "test_no_acknowledged_command_is_lost_in_a_power_cut": "needs loop devices and permission to mount",
    "test_a_write_that_was_only_in_the_page_cache_is_synced_before_its_answer": "the same, and strace",
    "test_a_failed_sync_stops_the_replica_and_loses_no_acknowledged_command": "needs permission to trace",
    "test_a_replica_with_a_full_disk_refuses_commands_and_loses_nothing": "needs permission to mount",
    "test_a_start_in_an_unwritable_directory_names_the_directory": "root needs an installation that nobody else may read",
    "test_an_unwritable_directory_is_an_operator_error": "needs root to switch users",
    "test_a_full_file_system_loses_no_acknowledged_entry": "needs a mount namespace",
    "test_a_full_file_system_is_a_clean_error_and_leaves_nothing": "needs a mount namespace",
    "test_a_full_disk_leaves_nothing_of_backup_or_restore": "needs permission to mount",
    "test_no_reported_entry_is_lost_when_the_kernel_refuses_a_sync": "needs permission to trace",
    "test_kill_9_at_each_step_of_a_snapshot": "needs permission to trace, and x86-64 system call numbers",
    "test_a_power_cut_at_each_step_of_a_snapshot": "the same, loop devices and permission to mount",
    "test_kill_9_at_each_step_of_a_new_segment": "needs permission to trace, as above",
    "test_a_power_cut_at_each_step_of_a_new_segment": "the same, loop devices and permission to mount",
    "test_kill_9_at_each_step_of_a_backup": "needs permission to trace",
    "test_kill_9_at_each_step_of_a_restore": "needs permission to trace",
    "test_a_power_cut_at_each_step_of_both": "the same, loop devices and permission to mount",
    "test_a_snapshot_that_fills_the_disk_is_abandoned_and_the_log_continues": "needs permission to mount",
    "test_nothing_is_lost_when_the_disk_has_no_space_for_the_next_segment": "needs permission to mount",
    "test_a_start_that_needs_space_on_a_full_disk_prints_one_line_and_loses_nothing": "needs permission to mount",
    "test_a_replica_starts_again_on_a_full_disk": "needs permission to mount",
    "test_an_isolated_leader_is_replaced_and_gives_no_stale_answers": "needs a network namespace",
    "test_an_isolated_follower_delays_no_commands_and_rejoins_without_disruption": "needs a network namespace",
    "test_a_network_that_loses_messages_in_one_direction": "needs a network namespace",
    "test_a_network_that_loses_one_packet_in_five": "needs a network namespace",
    "test_a_flapping_network": "needs a network namespace",
    "test_a_network_with_long_and_varying_delays": "needs a network namespace and a TUN device",
    "test_a_leader_with_a_slow_disk_steps_down_and_a_power_cut_loses_nothing": "needs permission to mount and to trace",
    "test_a_power_cut_of_all_three_replicas_loses_no_acknowledged_command": "needs loop devices and permission to mount",
    "test_a_leader_whose_disk_fails_stops_and_the_others_continue": "needs permission to mount and to trace",
    "test_a_leader_with_a_full_disk_hands_over": "needs permission to mount",
    "test_three_machines_by_the_manual": "needs namespaces, a bridge and permission to mount",
    "test_a_web_server_a_replacement_and_quorum_loss": "the same",
    "test_all_machines_get_new_addresses": "the same",
    "test_jspurefix_logs_on_and_trades": "needs the npm registry",
    "test_a_react_app_is_checked_built_and_run": "needs the npm registry",
    "test_the_react_project_passes_its_tests_and_its_type_check": "the same",
    "test_the_react_page_survives_every_failure": "the same",
    "test_alerts_fire_when_they_should": "needs promtool, whose package would start a server",
    "test_the_manuals_config_is_valid": "the same",
    "test_a_follower_with_a_full_disk_delays_no_commands_and_catches_up_later": "needs permission to mount",
}
"""The tests that may skip on CI, and what they need. The CI machine may lack a privilege, but not
test data or any other package, since .ci/run installs those."""

FIRST_CASES: dict[str, str] = {}
"""The id of the first case of each test function that is marked `later_cases_long`."""

# A busy machine would add lines of the slow log to any output.
os.environ["LEFTFOLD_RECORDING"] = "metrics"


def pytest_configure() -> None:
    """Keep property tests from failing on a slow machine, and restore the default signal handlers: a
    background job ignores Ctrl-C and `nohup` ignores SIGHUP, and the processes that tests start
    would inherit that."""
    shorten_start()
    # A thread makes these records, perhaps during a later test that checks what was logged.
    logging.getLogger("leftfold.failures").propagate = False
    settings.register_profile(
        "patient",
        deadline=None,
        suppress_health_check=[HealthCheck.too_slow],
        derandomize=not run_seed(),
    )
    settings.load_profile("patient")
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    if hasattr(signal, "SIGHUP") and signal.getsignal(signal.SIGHUP) is signal.SIG_IGN:
        signal.signal(signal.SIGHUP, lambda *_: None)  # Unlike SIG_IGN, a handler ends at exec.


def restore_client_rules() -> None:
    """A bare machine leaves its rules behind, and a client in the same process would encode by them."""
    RUNNING_ENTRY.become(EntryRules(sorts_sets=set_order.install.cache_info().currsize > 0))


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Runs before the fixtures of any scope. Skips a test whose `needs` is not installed."""
    restore_client_rules()
    for module in missing_modules(item):
        pytest.skip(f"{module} is not installed, since it has no wheel for this Python")


def missing_modules(item: pytest.Item) -> list[str]:
    return [mark.args[0] for mark in item.iter_markers("needs") if not find_spec(mark.args[0])]


def pytest_itemcollected(item: pytest.Item) -> None:
    """Apply the marker `later_cases_long`, which leaves all cases but the first to `make long`."""
    if item.get_closest_marker("later_cases_long") is None:
        return
    function = item.nodeid.partition("[")[0]
    if FIRST_CASES.setdefault(function, item.nodeid) != item.nodeid:
        item.add_marker(pytest.mark.long)


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    """Real clusters take turns, so they come first: see processes/turns.py."""
    if "PYTEST_XDIST_WORKER" in os.environ:
        clusters, others = [], []
        for item in items:
            (clusters if starts_a_cluster(item) else others).append(item)
        workers = int(os.environ["PYTEST_XDIST_WORKER_COUNT"])
        items[:] = in_starting_order(clusters, others, CLUSTER_TURNS.count, workers)


def pytest_collection_finish() -> None:
    """Tests and their modules live until exit, so the garbage collector need not visit them."""
    gc.freeze()


@pytest.fixture(autouse=True, scope="module")
def unloaded_builds() -> Generator[None]:
    """A tool that loads a build from a log makes `import` find that build's modules, which also
    replace those of the bundled apps and of the tests' apps in it."""
    bundled = "leftfold.actors.", "leftfold.fix"
    modules = {name: sys.modules[name] for name in [*sys.modules] if name.startswith(bundled)}
    apps = {name: sys.modules[name] for name in TEST_APPS & sys.modules.keys()}
    finders = [*sys.meta_path]
    yield
    # It cannot be imported on Windows or macOS.
    archive_finder = sys.modules.get("leftfold.runtime.builds.archive_finder")
    for finder in [*sys.meta_path]:
        if (
            archive_finder
            and isinstance(finder, archive_finder.ArchiveFinder)
            and finder not in finders
        ):
            sys.meta_path.remove(finder)
            for name in finder.imported:
                sys.modules.pop(name, None)
    restore_modules(apps | modules)


@pytest.fixture(autouse=True, scope="module")
def unloaded_apps(tmp_path_factory: pytest.TempPathFactory) -> Generator[None]:
    """Forget the apps that tests wrote and imported, since others use the same names."""
    yield
    base = f"{tmp_path_factory.getbasetemp()}/"
    sys.path[:] = [path for path in sys.path if not str(path).startswith(base)]
    for name, module in [*sys.modules.items()]:
        if issubclass(type(module), ModuleType):  # The `lib` of cffi only claims to be one.
            # Unlike `vars`, this does not make a lazy module import itself.
            attributes = object.__getattribute__(module, "__dict__")
            if str(attributes.get("__file__")).startswith(base):
                del sys.modules[name]


@pytest.fixture(autouse=True, scope="module")
def collected_garbage() -> Generator[None]:
    """Collect after each module, and exempt what survives. Otherwise a full collection comes to take
    seconds, in the middle of any test, and reports a leaked socket long after the test that leaked it."""
    yield
    gc.collect()
    gc.freeze()


@pytest.fixture(autouse=True, scope="session")
def wrapped_outlets() -> None:
    """The first use installs an import hook for the life of the process. If that were in a test that
    restores `sys.meta_path`, no later test would find its libraries wrapped."""
    with muted_outlets():
        pass


@pytest.fixture(autouse=True, scope="session")
def unwatched_test_modules() -> Generator[None]:
    """Treat a test's own module as a library, since many tests observe their handlers through its
    globals. Every other app is under the rule for modules: those in tests/support, and those that a test
    writes to a file. A test of that rule must use one of these."""
    is_watched = ModuleWatch.is_watched

    def is_watched_unless_test(watch: ModuleWatch, module: str) -> bool:
        return not module.rpartition(".")[2].startswith("test_") and is_watched(watch, module)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ModuleWatch, "is_watched", is_watched_unless_test)
        yield


@pytest.fixture(autouse=True, scope="session")
def shared_turns(tmp_path_factory: pytest.TempPathFactory) -> None:
    if "PYTEST_XDIST_WORKER" in os.environ:
        os.environ[LOCK_VARIABLE] = str(tmp_path_factory.getbasetemp().parent / "cluster.lock")


@pytest.fixture(autouse=True)
def seeded_random(request: pytest.FixtureRequest) -> None:
    """What `random` returns in a test depends only on the test's name and on the run's seed."""
    random.seed(f"{run_seed()} {request.node.name}")


@pytest.fixture(autouse=True)
def ended_turn() -> Generator[None]:
    yield
    CLUSTER_TURNS.end()


@pytest.fixture(autouse=True)
def restored_decimal_context() -> Generator[None]:
    """Restore the thread's decimal context, which some test apps change."""
    with localcontext():
        yield


@pytest.fixture(autouse=True)
def restored_digit_limit() -> Generator[None]:
    """Restore the limit on an integer's digits, which an export in this process lifts."""
    digits_max = sys.get_int_max_str_digits()
    yield
    sys.set_int_max_str_digits(digits_max)


@pytest.fixture(autouse=True)
def newest_rules() -> None:
    """A fixture with a wider scope may have run a machine."""
    restore_client_rules()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item,
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Fail a test that skips on CI and is not listed above."""
    report = yield
    name = item.name.partition("[")[0]
    skipped = report.skipped and not hasattr(report, "wasxfail")
    # The other optional packages have wheels, so there a skip would hide a failed install.
    lacks_wheel = missing_modules(item) == ["faster_fifo"]
    # The outside data is not in the repository, so a public forge does not have it.
    lacks_data = skipped and "LEFTFOLD_DATA" in str(report.longrepr) and not DATA.exists()
    may_skip = name in MAY_SKIP_ON_CI or lacks_wheel or lacks_data
    if skipped and os.environ.get("CI") and not may_skip:
        report.outcome = "failed"
        report.longrepr = f"{name} skipped, and conftest.py does not list it: {report.longrepr}"
    return report


def pytest_sessionfinish() -> None:
    """Check that no package was imported by its folder's name, which would load a second copy."""
    assert not {"runtime", "shm", "actors", "raft", "tools"} & sys.modules.keys()
