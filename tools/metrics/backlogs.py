"""The metrics of what waits or expires: effects, held events, dead letters and certificates.

An *effect* is work for an outside worker, a *hold* keeps events for an exporter, and a *dead
letter* is an imported message that could not be applied. The figures come from the logic process's
last report. Ages are computed at each scrape, so they grow while the log is idle. A replica that is
not running has no samples, because its last report says nothing about the cluster.
"""

from collections.abc import Callable, Iterator
from typing import Any

lazy from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric

from ...runtime.replica.certificate_records import certificate_ends
from ...runtime.replica.topology import GATEWAY
from .sample import Reading

Fields = dict[str, Any]
Gauge = tuple[str, str, Callable[[Fields], float | None]]
"""Name, help text, and the value for one item; None if it has no sample."""

UNUSED_TURN_S = 5
"""How long a turn must go unused to show that no worker wants it (see `_is_rate_limited`). It is
longer than a report's delay, or a failover.
"""
EFFECT_GAUGES: tuple[Gauge, ...] = (
    ("pending", "Effects that have no result yet.", lambda each: each["pending"]),
    ("oldest_age_seconds", "Age of the oldest pending effect.", lambda each: each["age_s"]),
    (
        "retry_period_seconds",
        "The age at which an effect is given up. No sample if it is retried forever.",
        lambda each: each["retry_period_s"],
    ),
    ("lease_seconds", "The timeout for one attempt.", lambda each: each["lease_s"]),
    (
        "kept",
        "Effects that were given up, have no @on_result method, and are kept for an operator.",
        lambda each: each["kept"],
    ),
    ("waiting_groups", "Groups that wait for their turn.", lambda each: each.get("groups")),
    ("paused", "Effects that a pause holds back.", lambda each: each.get("paused")),
    (
        "backlog_seconds",
        "The time that the pending effects take at their rate. No sample without a rate.",
        lambda each: each.get("backlog_s"),
    ),
    (
        "rate_limited",
        "1 while workers use the whole rate, and the oldest effect has never failed.",
        lambda each: each["is_rate_limited"],
    ),
)
HOLD_GAUGES: tuple[Gauge, ...] = (
    (
        "waiting_bytes",
        "Size of the events that wait for an exporter.",
        lambda each: each["waiting_bytes"],
    ),
    (
        "limit_bytes",
        "The backlog size at which an export's retention hold is dropped. No sample without a limit.",
        lambda each: each["bytes_max"],
    ),
    ("oldest_age_seconds", "Age of the oldest unexported event.", lambda each: each["age_s"]),
    (
        "limit_seconds",
        "The age at which the hold may be dropped. No sample without a limit.",
        lambda each: each["age_max_s"],
    ),
    (
        "dropped",
        "1 if the hold has exceeded a limit, and keeps no events.",
        lambda each: each["is_dropped"],
    ),
)


def backlog_metrics(reading: Reading, now_s: float) -> Iterator[Metric]:
    """Yield these metrics. Every effect class has a sample from the start, or Prometheus's
    `increase` would miss its first loss.
    """
    report: Fields = (reading.alive and reading.status.get("backlogs")) or {}
    effects: dict[str, Fields] = {
        name: figures | {"is_rate_limited": _is_rate_limited(figures, now_s)}
        for name, figures in report.get("effects", {}).items()
    }
    yield from _gauges("leftfold_effects", "effect", EFFECT_GAUGES, effects, now_s)
    given_up = CounterMetricFamily(
        "leftfold_effects_given_up",
        "Effects that were given up, with or without an @on_result method. Cancelled ones do not count.",
        labels=["effect"],
    )
    for name, figures in effects.items():
        given_up.add_metric([name], figures["given_up"])
    yield given_up
    yield GaugeMetricFamily(
        "leftfold_restore_unanswered",
        "1 while a restored cluster runs no effect, since nobody has said whether it is a copy.",
        report.get("awaits_purpose"),
    )
    yield from _gauges("leftfold_hold", "hold", HOLD_GAUGES, report.get("holds", {}), now_s)
    letters = GaugeMetricFamily(
        "leftfold_dead_letters", "Imported messages that wait for a retry.", labels=["source"]
    )
    for source, count in report.get("dead_letters", {}).items():
        letters.add_metric([source], count)
    yield letters
    yield _certificates(reading, now_s)


def _is_rate_limited(effects: Fields, now_s: float) -> bool:
    """Return whether a class's effects wait for its rate limit.

    "turn_s" is when the rate next allows an effect to start. If that time is long past, nobody has
    taken the turn, so the effects wait for a worker and not for the rate.
    """
    return effects["pending"] > 0 and (effects.get("turn_s") or 0) > now_s - UNUSED_TURN_S


def _gauges(
    prefix: str, label: str, gauges: tuple[Gauge, ...], items: dict[str, Fields], now_s: float
) -> Iterator[Metric]:
    """Yield a metric for each gauge, with a sample for each item: an effect class or a hold. The
    report has the time of the oldest waiting thing, from which the item's "age_s" is computed."""
    for suffix, help_text, value_of in gauges:
        family = GaugeMetricFamily(f"{prefix}_{suffix}", help_text, labels=[label])
        for name, item in items.items():
            age_s = max(0.0, now_s - (item["oldest_s"] or now_s))
            if (value := value_of(item | {"age_s": age_s})) is not None:
                family.add_metric([name], float(value))
        yield family


def _certificates(reading: Reading, now_s: float) -> Metric:
    left = GaugeMetricFamily(
        "leftfold_certificate_left_seconds",
        "Time until the TLS certificate of the replica, its web server or its FIX acceptor expires.",
        labels=["server"],
    )
    ends = certificate_ends(reading.directory, now_s)
    end_s = reading.counter(GATEWAY, "certificate_end_s")
    if reading.alive and (end_s or reading.counter(GATEWAY, "certificate_expired")):
        ends["replica"] = end_s
    for server, end_s in ends.items():
        left.add_metric([server], max(0.0, end_s - now_s))
    return left
