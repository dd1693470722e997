"""`leftfold upgrade --wait`: lets a pipeline wait for its own build.

It succeeds only once the leader has that build active. It outlasts restarts and elections, and ends
early if the cluster has refused the build or rolled it back.

A *build* is one version of the app. A replica *offers* the build that it was started with, and the
cluster makes a build *active* once all voters offer it and have prepared for it.
"""

import re
import sys
import time
from contextlib import redirect_stderr, redirect_stdout
from io import StringIO
from pathlib import Path
from typing import Any

from ....runtime.builds.build_loader import BuildLoader
from ....runtime.builds.load_app import load_app
from ....runtime.errors import OperatorError
from ....runtime.protocol.build_names import Build
from ...replicas.find_cluster import Target
from ...replicas.find_leader import find_leader
from ...replicas.token_refusals import BadToken
from ...terminal.progress_bar import waiting

POLL_S = 0.25
NOT_OFFERED = "no voter offers it, since none was started with this code and these [app] settings"
DURATION = re.compile(r"\d+(\.\d+)?[smh]?")


def build_named(text: str) -> Build:
    """The build of the app `module:attribute` in the current directory, or the build of this name."""
    if not text.partition(":")[2].isidentifier():
        return Build((text,))
    with redirect_stdout(sys.stderr):  # The app may print when it is imported.
        loader = BuildLoader.of(load_app(text), text, Path.cwd(), tried=False)
    return Build.read(loader.offered.names)


def wait_for_build(cluster: Target, build: Build, timeout_s: float) -> str:
    """Return why the build is not active, or an empty string once it is. Raises OperatorError if
    there is still no leader at the end."""
    deadline = time.monotonic() + timeout_s
    has_warned = has_named_offers = False
    with waiting(f"waiting for build {build}"):
        while True:
            try:
                # A replica that is still starting has not recorded its address yet, and `addresses`
                # warns about that. Hide the warning, which would be repeated at each attempt.
                with redirect_stderr(StringIO()):
                    addresses = cluster.addresses()
                _, members = find_leader(addresses)
            except OperatorError as error:
                if isinstance(error, BadToken) or time.monotonic() >= deadline:
                    raise
                if not has_warned:
                    print(f"leftfold: Waiting for the cluster. {error}", file=sys.stderr)
                    has_warned = True
            else:
                obstacle, is_final = obstacle_to(build, members)
                if is_final or time.monotonic() >= deadline:
                    return f"Build {build} is not active: {obstacle}." if obstacle else ""
                if obstacle == NOT_OFFERED and not has_named_offers:
                    print(_not_offered_notice(build, members, timeout_s), file=sys.stderr)
                    has_named_offers = True
            time.sleep(POLL_S)


def _not_offered_notice(build: Build, members: dict[str, Any], timeout_s: float) -> str:
    """Word the notice that no replica offers the build, whose name may be mistyped. The wait still
    goes on, since a pipeline may be restarting the replicas."""
    notice = (
        f"leftfold: No replica offers a build named {str(build)!r}; the active build is "
        f"{members['build']}. Waiting up to {timeout_s:g} s for the replicas to be started with it."
    )
    if DURATION.fullmatch(str(build)):
        notice += " --wait takes a build or an app. To limit the time, use --timeout SECONDS."
    return notice


def obstacle_to(build: Build, members: dict[str, Any]) -> tuple[str, bool]:
    """Return why the build is not active, or "" if it is, and whether the wait is over. `members`
    is the leader's reply about the cluster and its builds."""
    name = str(build)
    if members.get("is_switching"):
        return "the leader is still applying the log, so raise --timeout", False
    if build.data and members.get("withdrawn_build") == build.data:
        remedy = "`leftfold upgrade --now` tries them again"
        return f"its data files were refused or rolled back, and {remedy}", True
    # A build is its code and its data files, and `build.data` names the latter, if they are known.
    if members["build"] == name:
        if build.data and members.get("build_data", "") not in ("", build.data):
            return "its code is, but with other data files", False
        return "", True
    voters = [member for member in members["members"] if member["kind"] in ("voter", "leaving")]
    not_offering = [str(voter["id"]) for voter in voters if voter["offers"] != name]
    is_refused = members.get("refused_build") == name or members.get("preparation_failure")
    if is_refused and not not_offering:
        return "the cluster has refused it", True
    if members.get("withdrawn_build") == name:
        return "it was refused or rolled back, and `leftfold upgrade --now` tries it again", True
    if len(not_offering) == len(voters):
        return NOT_OFFERED, False
    if not_offering:
        return f"it is not offered by replica {' or '.join(not_offering)}", False
    return "the replicas have not finished preparing for it", False
