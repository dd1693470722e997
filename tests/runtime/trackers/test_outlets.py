"""Muted libraries send nothing, and a call has the same outcome whether or not it is muted."""

import sys
from decimal import Decimal
from importlib import import_module
from operator import attrgetter

import pytest
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader
from opentelemetry.sdk.trace import SpanProcessor, TracerProvider
from opentelemetry.sdk.trace.sampling import ALWAYS_ON
from prometheus_client import CollectorRegistry, Counter, push_to_gateway

from leftfold.runtime.trackers import outlets
from leftfold.runtime.trackers.outlets import muted_outlets
from leftfold.runtime.trackers.patching import wrap

either_way = pytest.mark.parametrize("is_muted", [True, False])


@pytest.mark.parametrize("sender", [name for name in outlets.SENDERS if "._logs." not in name])
def test_the_installed_library_still_has_the_outlet(sender):
    module, _, path = sender.partition(":")
    pytest.importorskip(module.partition(".")[0])
    with muted_outlets():
        assert attrgetter(path)(import_module(module))() is None


@either_way
def test_spans_are_muted_whatever_the_sampler(is_muted):
    ended, processor = [], SpanProcessor()
    processor.on_end = ended.append
    provider = TracerProvider(ALWAYS_ON)
    provider.add_span_processor(processor)
    with muted_outlets(lambda: is_muted):
        provider.get_tracer("shop").start_span("sell").end()
    assert len(ended) == (0 if is_muted else 1)


@either_way
def test_an_outlet_that_raises_fails_no_handler(is_muted, capsys):
    def unreachable(url, **request):
        raise ConnectionError(url)

    with muted_outlets(lambda: is_muted):
        push_to_gateway("http://secret@127.0.0.1", "shop", CollectorRegistry(), handler=unreachable)
    printed = capsys.readouterr().err
    assert ("ConnectionError" in printed) != is_muted and "secret" not in printed


@pytest.mark.later_cases_long
@either_way
def test_no_handler_sees_the_id_of_a_sentry_event(is_muted):
    sentry = pytest.importorskip("sentry_sdk")
    sent = []

    class Recorder(sentry.Transport):
        def capture_envelope(self, envelope):
            sent.append(envelope)

    client = sentry.Client("http://key@127.0.0.1/1", transport=Recorder, default_integrations=False)
    with sentry.isolation_scope() as scope, muted_outlets(lambda: is_muted):
        scope.set_client(client)
        assert sentry.capture_message("sold out") is None
    client.close()
    assert len(sent) == (0 if is_muted else 1)


@either_way
def test_prometheus_counts_unless_muted_and_always_refuses_a_wrong_amount(is_muted):
    registry = CollectorRegistry()
    sales = Counter("sales", "", registry=registry)
    with muted_outlets(lambda: is_muted):
        sales.inc(5)
        with pytest.raises(TypeError):
            sales.inc(Decimal(5))
    assert registry.get_sample_value("sales_total") == (0 if is_muted else 5)


@either_way
def test_opentelemetry_counts_unless_the_innermost_block_is_muted(is_muted):
    reader = InMemoryMetricReader()
    sales = MeterProvider([reader]).get_meter("shop").create_counter("sales")
    sales.add(1)
    with muted_outlets(), muted_outlets(lambda: is_muted):
        sales.add(5)
    [metric] = reader.get_metrics_data().resource_metrics[0].scope_metrics[0].metrics
    assert [point.value for point in metric.data.data_points] == [1 if is_muted else 6]


@pytest.mark.campaign
def test_a_library_is_wrapped_when_it_is_imported_later(tmp_path, monkeypatch):
    (tmp_path / "late_tracker.py").write_text("def send(text): return text")
    monkeypatch.syspath_prepend(tmp_path)
    wrap("late_tracker:Removed.send", print)
    wrap("late_tracker:send", lambda send, text: send(text.upper()))
    assert import_module("late_tracker").send("a") == "A"
    del sys.modules["late_tracker"]
