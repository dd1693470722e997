"""Draws latency and goodput against offered load, with matplotlib."""

from importlib import import_module
from pathlib import Path
from typing import Any

Row = dict[str, Any]


def draw(series: dict[str, list[Row]], path: Path) -> None:
    """Write one figure, with a color for each named series of peaks."""
    figure = import_module("matplotlib.figure").Figure(figsize=(9, 4), layout="constrained")
    latency, goodput = figure.subplots(1, 2)
    for number, (name, rows) in enumerate(series.items()):
        offered = [row["offered"] for row in rows]
        style = {"color": f"C{number}", "marker": "."}
        latency.plot(offered, [row["p50_ms"] for row in rows], **style)
        latency.plot(offered, [row["p99_ms"] for row in rows], linestyle="dashed", **style)
        goodput.plot(offered, [100 * row["goodput"] for row in rows], label=name, **style)
    latency.set(
        title="Latency of served calls: median, and p99 (dashed)", ylabel="ms", yscale="log"
    )
    latency.yaxis.set_major_formatter("{x:,g}")
    goodput.set(title="Calls served in time", ylabel="% of capacity", ylim=(0, None))
    loads = sorted({row["load"] for rows in series.values() for row in rows})
    for axes in (latency, goodput):
        axes.set(xlabel="offered load, as a multiple of capacity", xscale="log")
        axes.set_xticks(loads, [f"{load:g}" for load in loads])
        axes.minorticks_off()
        axes.grid(alpha=0.3)
    goodput.legend(loc="lower right")
    with import_module("matplotlib").rc_context({"svg.fonttype": "none"}):
        figure.savefig(path, format="svg", metadata={"Date": None})
