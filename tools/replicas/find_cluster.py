"""Which cluster a command means. Every command follows this rule, and takes the first that applies:

1. `--connect` or `--dir`, and then LEFTFOLD_DIR;
2. `dir` under `[run]` in the project's config;
3. the default directory in which something runs;
4. the default directory that exists;
5. the address on which `leftfold run` would listen here.

There are two default directories: that of a single replica (`leftfold run`), which comes first, and
that of a local cluster (`leftfold up`).

Nothing here opens a connection: find_leader.py chooses among the addresses. A command that gets its
addresses from a replica's directory also gets that replica's credentials (own_credentials.py),
unless the command is a server or a worker.

A command *announces* its choice on stderr ("Using ...") if the user might have expected another:
if the config or LEFTFOLD_DIR named the directory, if both default directories hold data, or if the
address of rule 5 is not the default one. Servers, workers and commands that change something
announce their addresses in any case, unless those came from `--connect`.
"""

import os
import sys
from pathlib import Path

from attrs import evolve, frozen

from ...runtime.errors import OperatorError
from ...runtime.replica.host_address import address_text, is_unspecified, parse_address
from ...runtime.replica.identity import IDENTITY_NAME
from ...runtime.replica.settings_file import SettingsFile
from . import local_cluster, status_file
from .admin_client import Address, is_running, is_under_dev, recorded_address
from .local_cluster import CLUSTER_NAME, Layout, LocalReplica, leader_of
from .own_credentials import use_credentials_of
from .run_settings import configured_location

DEFAULT_HOST = "127.0.0.1"
DEFAULT_PORT = 7700


@frozen
class Target:
    """The cluster that a command means: the address of --connect, or else a directory.

    A directory is *given* if --dir or LEFTFOLD_DIR named it, and *found* otherwise. It *has data*
    if it holds a replica or a local cluster. With --connect, the addresses are simply its value.
    Without it, they depend on who asks:

    the directory       a command (`addresses`)    a server or worker (`awaited_address_list`)
    runs                its addresses              its addresses
    has data, stopped   an error                   its addresses, or predicted ones
    no data, given      an error                   an error, but predicted for LEFTFOLD_DIR
    no data, found      predicted                  predicted

    A *predicted* address is the one on which a replica would listen if it were started here
    (`_next_address`). `_stored_addresses` has the details for a directory with data. Commands that
    need a replica's directory instead of an address use `replica` or `local_replica`.
    """

    directory: Path
    connect: str | None = None
    """The value of --connect, which overrides the directory's addresses."""
    is_given: bool = False
    """Whether a flag or a variable named the directory. If so, a missing address is an error and is
    not predicted, since another replica might answer at the predicted one.
    """
    is_from_variable: bool = False
    """Whether LEFTFOLD_DIR named the directory. `is_given` is then set too."""
    reason: str = ""
    """The remark in parentheses in the announcement, such as "from LEFTFOLD_DIR" or "for the other,
    pass --dir ...". `find_cluster` sets it when the user might have expected another directory, so
    a target that has a reason is always announced.
    """
    config: Path | None = None

    @property
    def is_stopped(self) -> bool:
        """Whether the cluster is known by its directory, and nothing runs there. A found directory
        without data does not count: the cluster is then known only by a predicted address.
        """
        if self.connect or _runs_in(self.directory):
            return False
        return self.is_given or _has_data(self.directory)

    @property
    def is_for_development(self) -> bool:
        """Whether the cluster is known by its directory, and `leftfold dev` or `up` runs there."""
        if self.connect or not _runs_in(self.directory):
            return False
        return is_under_dev(self.directory) or _layout_in(self.directory) is not None

    def addresses(self, *, changes: bool = False) -> list[Address]:
        """Return the addresses at which the cluster serves now. A command that changes something
        passes `changes`, so that the addresses of a cluster that it has found by itself are always
        announced.
        """
        return [parse_address(each) for each in self.address_list(changes=changes).split(",")]

    def address_list(self, *, changes: bool = False) -> str:
        """The `addresses`, as --connect takes them. Raises OperatorError."""
        if self.is_stopped:
            # Whatever answers at its former address belongs to another project.
            self.announce(self.directory)
            raise OperatorError(
                f"No replica runs in {self.directory}: start it, or name another one with --dir "
                "or --connect."
            )
        if not self.connect and _has_data(self.directory):
            use_credentials_of(self.directory, self.config)
        return self._address_list(always_announce=changes)

    def awaited_address_list(self) -> str:
        """The addresses for a server or a worker, which may start before its cluster does."""
        if self.is_from_variable:
            # This process may share LEFTFOLD_DIR with a replica that starts later, or that runs in
            # another container. So treat the directory as found instead of given: an address that
            # is not recorded yet is then predicted, and is no error.
            as_if_found = evolve(self, is_given=False)
            return as_if_found._address_list(always_announce=True)
        # Refuse a directory that --dir has named, and that holds no replica. A found directory
        # without data never counts as stopped, and gets a predicted address below.
        if self.is_stopped and not _has_data(self.directory):
            raise OperatorError(
                f"{self.directory} holds no replica, so its address is unknown: start the replica "
                "first, or use --connect."
            )
        return self._address_list(always_announce=True)

    def one_replica(self) -> Target:
        """Narrow the cluster of `leftfold up` to its leader, or else to a replica that runs."""
        layout = _layout_in(self.directory)
        if layout is None:
            return self
        running = [id for id, each in layout.replicas.items() if is_running(each.directory)]
        id = leader_of(layout) or min(running or layout.replicas)
        return evolve(self, directory=layout.replica(id).directory)

    def replica(self) -> Path:
        """Return the directory of `one_replica`, and announce it if there was a choice."""
        chosen = self.one_replica().directory
        self.announce(chosen)
        return chosen

    def local_replica(self, id: int) -> LocalReplica:
        """The replica of `leftfold up` that a command is about to signal."""
        if not self.is_given and _layout_in(self.directory) is None:
            # The rule has chosen a single replica, which a command that takes a replica's id cannot
            # mean.
            return Target(local_cluster.DEFAULT_DIRECTORY, is_given=True).local_replica(id)
        chosen = Layout.load(self.directory).replica(id)
        self._say(f"{chosen.directory} at {address_text((chosen.host, chosen.port))}")
        return chosen

    def announce(self, chosen: Path) -> None:
        """Name the `chosen` directory on stderr, if there was a choice. It is either
        `self.directory` or a replica's directory inside it.
        """
        if self.reason or chosen != self.directory:
            self._say(str(chosen))

    def _address_list(self, *, always_announce: bool) -> str:
        """Return the addresses, separated by commas. With `always_announce`, name them on stderr
        even if the choice was obvious. The value of --connect is never announced.
        """
        if self.connect:
            return self.connect
        if not _has_data(self.directory):
            text = address_text(self._next_address())
            if why := self._why_without_data():
                print(f"leftfold: Using {text}, since {why}.", file=sys.stderr)
            elif always_announce or text != address_text((DEFAULT_HOST, DEFAULT_PORT)):
                print(f"leftfold: Using {text}.", file=sys.stderr)
            return text
        text = ",".join(map(address_text, self._stored_addresses()))
        if always_announce or self.reason:
            self._say(f"{self.directory} at {text}")
        return text

    def _why_without_data(self) -> str:
        """Explain why the chosen directory gives no address, or return "" if it has no `reason`.

        Suppose that the config names a server's directory, which this user may not read. The
        command then uses the predicted address, where the replica does answer. But the command
        could not read the CA and the token from the directory, so the connection may fail. Without
        this explanation, the user would look for a problem with TLS.
        """
        if not self.reason:
            return ""
        try:
            os.stat(self.directory / IDENTITY_NAME)
        except PermissionError:
            return f"this user may not read {self.directory} ({self.reason})"
        except OSError:
            pass
        return f"{self.directory} ({self.reason}) holds no replica yet"

    def _stored_addresses(self) -> list[Address]:
        """Return the addresses for a directory that has data. For a single replica, they are:

        the directory is            an address is recorded    none is
        given by the user           that address              an error
        found, and running          that address              `_next_address`
        found, and not running      `_next_address`           `_next_address`
        """
        if layout := _layout_in(self.directory):
            return layout.addresses
        recorded = recorded_address(self.directory)
        if self.is_given:
            if recorded is None:
                raise OperatorError(
                    f"The replica in {self.directory} does not listen yet: try again, or use "
                    "--connect."
                )
            return [recorded]
        if is_running(self.directory) and recorded is not None:
            return [recorded]
        # A replica that is stopped may come back with other settings, so its recorded address only
        # serves as the default for the prediction.
        return [self._next_address(recorded)]

    def _next_address(self, last: Address | None = None) -> Address:
        """Predict where a replica that is started here will listen. The configured host and port
        override those of its `last` address, which override the defaults.
        """
        host, port = last or (DEFAULT_HOST, DEFAULT_PORT)
        settings = configured_location(SettingsFile.find(self.config))
        if "host" in settings and not is_unspecified(settings["host"].value):
            host = settings["host"].value
        if "port" in settings:
            port = settings["port"].value
        return host, port

    def _say(self, chosen: str) -> None:
        reason = f" ({self.reason})" if self.reason else ""
        print(f"leftfold: Using {chosen}{reason}.", file=sys.stderr)


def find_cluster(
    directory: Path | None = None, connect: str | None = None, config: Path | None = None
) -> Target:
    """Apply the rule to a command's --dir, --connect and --config. Raises OperatorError."""
    defaults = (status_file.DEFAULT_DIRECTORY, local_cluster.DEFAULT_DIRECTORY)
    if connect == "":  # Usually a shell variable that was not set.
        raise OperatorError("--connect needs a value.")
    if directory or connect:
        return Target(directory or defaults[0], connect, is_given=True, config=config)

    existing = [path for path in defaults if _has_data(path)]
    running = [path for path in existing if _runs_in(path)]
    if setting := configured_location(SettingsFile.find(config)).get("dir"):
        configured = Path(setting.value)
        target = Target(configured, reason=f"from {setting.source}", config=config)
        if setting.source == "LEFTFOLD_DIR":
            return evolve(target, is_given=True, is_from_variable=True)
        # `leftfold dev` and `up` ignore the config's directory, which may be a server's.
        if os.path.exists(configured) or not running:
            return target
        return Target(running[0], reason=f"{configured} does not exist", config=config)

    # Rules 3 and 4. If neither directory has data, `Target` predicts the address of rule 5.
    chosen = (running or existing or defaults)[0]
    others = [path for path in existing if path != chosen]
    reason = f"for the other, pass --dir {others[0]}" if others else ""
    return Target(chosen, reason=reason, config=config)


def _has_data(directory: Path) -> bool:
    """Return whether a directory holds a replica or a local cluster, as far as this user may
    see."""
    return any(os.path.exists(directory / name) for name in (IDENTITY_NAME, CLUSTER_NAME))


def _layout_in(directory: Path) -> Layout | None:
    return Layout.load(directory) if os.path.exists(directory / CLUSTER_NAME) else None


def _runs_in(directory: Path) -> bool:
    if layout := _layout_in(directory):
        return any(is_running(replica.directory) for replica in layout.replicas.values())
    return is_running(directory)
