"""Words a replica's backlogs and expiring certificates for `leftfold status` and `top`.

An *effect* is work that a handler has asked an outside worker to do. It is pending until it is
done, or *given up* after its retry period. A *hold* keeps events in the cluster until an exporter
has read them. The logic process reports both (runtime/logic/backlogs.py).
"""

from collections.abc import Iterator
from typing import Any

from ...runtime.gateway.tls_renewal import expiry_warning
from ...runtime.protocol.restore_point import AWAITS_PURPOSE, IS_COPY
from ..terminal.plurals import counted


def effect_lines(report: dict[str, Any] | None, now_s: float) -> Iterator[str]:
    """Yield lines for each class that has effects pending or given up. If the cluster was restored
    from a backup, a first line may say what that means for its effects.
    """
    if not report:
        return
    if report.get("awaits_purpose"):
        yield AWAITS_PURPOSE
    elif report.get("is_copy"):
        yield IS_COPY
    for name, effects in report["effects"].items():
        if effects["pending"]:
            age_s = max(0.0, now_s - effects["oldest_s"])
            line = f"{name}: {effects['pending']:,} pending, the oldest for {_duration(age_s)}"
            if period_s := effects["retry_period_s"]:
                line += f"; given up after {_duration(period_s)}"
            yield line
            yield from (f"{name}: {reason}" for reason in _reasons_to_wait(effects))
        if effects["given_up"]:
            yield f"{name}: {effects['given_up']:,} given up since this replica started"
        if effects["kept"]:
            kept = counted(effects["kept"], "given-up effect")
            yield f"{name}: {kept} kept: see `leftfold effects --given-up`"


def _reasons_to_wait(effects: dict[str, Any]) -> Iterator[str]:
    """Yield the reasons why a class's effects are still pending. A replica of an older release
    reports no reasons, so the keys may be missing.
    """
    if (groups := effects.get("groups", 0)) > 1:
        yield f"{groups:,} groups take turns"
    if effects.get("paused"):
        pauses = counted(effects["pauses"], "pause")
        yield f"{effects['paused']:,} held back by {pauses}: see `leftfold effects`"
    if backlog_s := effects.get("backlog_s"):
        line = f"at {effects['per_second']:g} a second, they take at least {_duration(backlog_s)}"
        period_s = effects["retry_period_s"]
        is_too_long = period_s and backlog_s > period_s
        yield f"{line}, so some will be given up untried" if is_too_long else line


def hold_lines(report: dict[str, Any] | None, now_s: float) -> Iterator[str]:
    """Yield a line for each hold whose exporter is a minute or more behind."""
    if not report:
        return
    for name, hold in report["holds"].items():
        if hold["is_dropped"]:  # It has exceeded its limits, and keeps no events any more.
            continue
        age_s = now_s - hold["oldest_s"] if hold["oldest_s"] else 0
        if age_s >= 60:
            limit = f", of at most {_duration(hold['age_max_s'])}" if hold["age_max_s"] else ""
            yield f"hold {name!r}: an event has waited for {_duration(age_s)}{limit}"


def certificate_lines(status: dict[str, Any], now_s: float) -> Iterator[str]:
    """Yield a warning for each certificate in `status` that expires soon, or has expired."""
    if warning := expiry_warning(status["certificate_end_s"] or 0, now_s):
        yield warning
    elif status["counters"].get("gateway", {}).get("certificate_expired"):
        yield "The certificate has expired: new connections are refused."
    for server, end_s in status.get("server_certificates_end_s", {}).items():
        if warning := expiry_warning(end_s, now_s):
            yield f"{'The web server' if server == 'web' else 'The FIX acceptor'}: {warning}"


def token_lines(status: dict[str, Any]) -> Iterator[str]:
    """Yield a warning if the gateway has failed to reload the token file."""
    if status["counters"].get("gateway", {}).get("token_file_unusable"):
        yield "The token file is missing or has an error, so the previous tokens are still valid."


def _duration(seconds: float) -> str:
    for unit, size_s in ("days", 86_400), ("h", 3_600), ("min", 60):
        if seconds >= 2 * size_s:
            return f"{seconds / size_s:.0f} {unit}"
    return f"{seconds:.0f} s"
