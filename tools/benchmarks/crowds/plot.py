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
    for label, linestyle in ("p99", "dashed"), ("median", "solid"):
        latency.plot([], [], color="gray", linestyle=linestyle, label=label)
    latency.set(title="Latency of the calls that were served", ylabel="ms", yscale="log")
    latency.yaxis.set_major_formatter("{x:,g}")
    loads = sorted({row["load"] for rows in series.values() for row in rows})
    # Without this line, 80 % at a load of 0.8 would look as if calls were lost.
    ideal = [100 * min(load, 1) for load in loads]
    goodput.plot(loads, ideal, color="gray", linestyle="dotted", label="ideal")
    goodput.set(title="Goodput", ylabel="% of capacity", ylim=(0, 1.1 * goodput.get_ylim()[1]))
    for axes in (latency, goodput):
        axes.set(xlabel="offered load, as a multiple of capacity", xscale="log")
        axes.set_xticks(loads, [f"{load:g}" for load in loads])
        axes.minorticks_off()
        axes.grid(alpha=0.3)
        axes.legend(loc="lower right")
    with import_module("matplotlib").rc_context({"svg.fonttype": "none"}):
        figure.savefig(path, format="svg", metadata={"Date": None})
