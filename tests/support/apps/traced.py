"""An app that logs and traces. Each process appends its spans to a file next to the module."""

import json
import logging
import os
from pathlib import Path

from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor, SpanExporter

from leftfold import Actor, App, Effect, GaveUp, Rejected, command, effect, on_result, query, runs

SPANS = Path(__file__).with_name("spans.jsonl")


class ToFile(SpanExporter):
    def export(self, spans):
        with SPANS.open("a") as file:
            for span in spans:
                fields = {
                    "name": span.name,
                    "pid": os.getpid(),
                    "status": span.status.status_code.name,
                }
                ids = {"trace": f"{span.context.trace_id:032x}"}
                print(json.dumps(fields | ids | dict(span.attributes)), file=file)


provider = TracerProvider()
provider.add_span_processor(SimpleSpanProcessor(ToFile()))
trace.set_tracer_provider(provider)
tracer, log = trace.get_tracer("till"), logging.getLogger("till")


@effect
class Receipt(Effect[None]):
    cents: int


@runs(Receipt)
def print_receipt(receipt: Receipt, key: str) -> None: ...


class Till(Actor[str]):
    cents: int = 0

    @command(web=True, allow="anyone")
    def sell(self, cents: int) -> str:
        if cents < 0:
            raise Rejected("too cheap")
        with tracer.start_as_current_span("selling"):
            self.cents += 100 // cents
            log.warning("sold for %d", cents, extra={"cents": cents, "actor": "a user's own"})
        return "{}.{}".format(*self.context.position)

    @command
    def mislog(self) -> None:
        log.warning("logging refuses this", extra={"name": "taken"})  # noqa: G101

    @command
    def close(self) -> None:
        self.context.start(Receipt(self.cents))

    @on_result
    def printed(self, receipt: Receipt, result: GaveUp | None) -> None: ...

    @query(web=True, allow="anyone")
    def total(self) -> int:
        log.error("counted")
        return self.cents


app = App(actors=[Till])
