#!/usr/bin/env python3
"""The text that publish.sh derives from its results. Medians are the harness's own, so they equal the report's,
except that the table with three replicas also counts late runs, and marks them.

    readme.py section RESULTS               print the generated section of docs/concepts/results.md
    readme.py update RESULTS ROOT           rewrite that section and the README's headline figures in a checkout
    readme.py notes RESULTS                 print RESULTS/README.md
    readme.py shorten BENCH SCRATCH FILE... remove this machine's paths from result files
"""

import json
import re
import statistics
import sys
import textwrap
from pathlib import Path

RESULTS_LINK = "../../bench-harness/results"
HARNESS_LINK = "../reference/harness.md"
OURS, FSYNCING, DEFAULT, DISK = "millstream", "kafka", "kafka-default", "bare disk"
TARGETS = {OURS: "Millstream", FSYNCING: "Kafka, fsync before ack", DEFAULT: "Kafka default, no fsync"}
CACHING = "millstream-caching"
LATE = "The load generator was late in some of these runs; its delay is included."
MISSING = "–"
# Below this share of the rate, latency is that of a growing queue. The report uses the same limit.
KEPT_UP = 0.97


def load(path):
    return json.loads(path.read_text()) if path.exists() else None


def number(value, unit="", divisor=1):
    """Three significant digits."""
    if value is None:
        return MISSING
    value = float(f"{value / divisor:.3g}")
    text = f"{value:,.0f}" if value >= 100 else f"{value:g}"
    return f"{text} {unit}".strip()


def latencies(p50_us, p99_us):
    return MISSING if p50_us is None else f"{number(p50_us, divisor=1e3)} / {number(p99_us, 'ms', 1e3)}"


def table(headings, rows):
    lines = ["| | " + " | ".join(headings) + " |", "|--|" + "--:|" * len(headings)]
    return "\n".join(lines + ["| " + " | ".join(row) + " |" for row in rows])


def paragraph(text):
    """Wraps the text. A NUL becomes a space at which no line breaks."""
    return textwrap.fill(" ".join(text.split()), 120, break_long_words=False, break_on_hyphens=False).replace("\0", " ")


def sweep_table(sweep):
    rate = sweep["workload"]["produce"]["rate"]
    points = {(point["target"], point["partitions"], point["pace"]): point for point in sweep["points"]}

    def median(target, count, pace, figure):
        return (points.get((target, count, pace), {}).get(figure) or {}).get("median")

    def latency(target, count):
        p50, p99, acked = (median(target, count, "paced", it) for it in ("ack_p50_us", "ack_p99_us", "acked_per_s"))
        if p50 is None:
            return MISSING
        is_late = points[target, count, "paced"]["late"] > 0
        return latencies(p50, p99) + (" †" if is_late else "") + (" ‡" if acked < KEPT_UP * rate else "")

    rows, targets = [], (OURS, DEFAULT, DISK)
    for count in sorted({count for _, count, _ in points}):
        rows.append([f"{count:,} partitions: ack latency p50 / p99", *(latency(it, count) for it in targets)])
        cpu = (number(median(it, count, "paced", "cpu_us_per_record"), "µs") for it in targets)
        rows.append(["&ensp;CPU per record", *cpu])
        rows.append(["&ensp;peak, records/s", *(number(median(it, count, "peak", "acked_per_s")) for it in targets)])
    text = table([TARGETS[OURS], TARGETS[DEFAULT], "Bare disk, with fsync"], rows)
    notes = {
        "†": LATE,
        "‡": f"Less than {KEPT_UP:.0%} of the rate was acknowledged in time: latency may grow with the length of the run.",
        MISSING: "No valid run; the report gives the reason.",
    }
    notes = " ".join(f"{mark} {note}" for mark, note in notes.items() if mark in text)
    return f"{text}\n\n{paragraph(notes)}".strip()


def compared(results, part, target, name, unit):
    """The median of one figure of a comparison, or None."""
    figures = (load(results / part / "comparison.json") or {}).get("table", {"labels": []})
    if target not in figures["labels"]:
        return None
    row = next((row for row in figures["rows"] if (row["name"], row["unit"]) == (name, unit)), None)
    return row and (row["figures"][figures["labels"].index(target)] or {}).get("median")


def cells(results, part, name, unit, shown_unit=""):
    return [number(compared(results, part, target, name, unit), shown_unit) for target in TARGETS]


def single_record_latencies(results):
    names = ("ack p50", "ack p99")
    return [latencies(*(compared(results, "durable", it, name, "µs") for name in names)) for it in TARGETS]


def other_table(results):
    def commits(shown):
        runs = (load(results / f"groups-commits-{target}.json") for target in TARGETS)
        return [shown(run["commits"]) if run and not run["why_incomplete"] else MISSING for run in runs]

    def recovery(target):
        found = load(results / "recovery" / f"recovery-{target}.json")
        if not found or not found["rounds"] or any(it["lost"] for it in found["rounds"]):
            return MISSING
        return number(statistics.median(it["killed_first_ack_ms"] for it in found["rounds"]), "s", 1e3)

    gib = (load(results / "recovery" / f"recovery-{OURS}.json") or {}).get("gib")
    rows = [
        ["100-byte records, peak: acknowledged records/s", *cells(results, "small", "acknowledged", "records/s")],
        ["&ensp;consumed at the same time, records/s", *cells(results, "small", "delivered", "records/s")],
        ["&ensp;broker CPU per record", *cells(results, "small", "broker CPU", "µs/record", "µs")],
        ["&ensp;memory", *cells(results, "small", "memory", "MiB", "MiB")],
        ["One record at a time: ack latency p50 / p99", *single_record_latencies(results)],
        ["&ensp;broker CPU per record", *cells(results, "durable", "broker CPU", "µs/record", "µs")],
        ["50 consumers, one group each: offset commits/s", *commits(lambda it: number(it["per_s"]))],
        ["&ensp;latency p99", *commits(lambda it: number(it["latency"]["p99_us"], "ms", 1e3))],
        [f"Killed with {number(gib, 'GiB')} of data: time to the first acknowledgement", *map(recovery, TARGETS)],
    ]
    return table(TARGETS.values(), rows)


def latency_and_cpu(results, part, target):
    """Two cells. Late runs count, as in the partition sweep: the faster a broker, the more it would lose."""
    listed = (load(results / part / "comparison.json") or {}).get("runs", [])
    runs = [load(results / part / it["file"]) for it in listed if it["target"] == target and it["file"]]
    late = [it for it in runs if it["outcome"]["kind"] == "invalid" and it["generator"]["is_only_late"]]
    runs = late + [it for it in runs if it["outcome"]["kind"] == "valid"]
    if not runs:
        return MISSING, MISSING
    p50, p99 = (statistics.median(it["latency"]["ack"][name] for it in runs) for name in ("p50_us", "p99_us"))
    costs = [it["broker"]["cpu_us_per_record"] for it in runs if it["broker"]]
    cpu = statistics.median(costs) if costs else None
    return latencies(p50, p99) + (" †" if late else ""), number(cpu, "µs")


def replication(results, setting):
    """The paragraphs on three replicas and write caching, if they were measured."""
    paced = load(results / "replicated" / "comparison.json")
    if not paced:
        return []
    rate, partitions = paced["workload"]["produce"]["rate"], paced["workload"]["topics"]["partitions"]
    targets = {OURS: TARGETS[OURS], CACHING: "Millstream, `write.caching`, no fsync before ack", DEFAULT: TARGETS[DEFAULT]}
    parts = {
        "durable": "One node, one record at a time",
        "replicated-single": "Three replicas, one record at a time",
        "replicated": f"Three replicas, {rate:,.0f} records/s over {partitions} partitions",
    }
    rows = []
    for part, name in parts.items():
        latency, cpu = zip(*(latency_and_cpu(results, part, it) for it in targets))
        rows += [[f"{name}: ack latency p50 / p99", *latency], ["&ensp;CPU per record, all nodes", *cpu]]
    text = table(targets.values(), rows)
    method = f"""Each cluster is three combined nodes on one machine and disk. Kafka's are
        warmed up for {setting["CLUSTER_RUN_IN"]} s. Records have 1 KiB. Where the rate times the CPU per record nears
        the machine's CPUs, the machine is too small for that cluster."""
    return ["## Replication", paragraph(method), text, *([f"† {LATE}"] if "†" in text else [])]


def setup(sweep):
    """Kafka's version, and a description of the machine."""
    machine = sweep["machine"]
    version = next((it["version"] for it in sweep["targets"] if it["name"] == DEFAULT), "")
    kind = "virtual machine" if machine.get("virtualisation") else "machine"
    return version, f"one {kind} with {machine['cpu']['logical']} CPUs"


def build_warning(sweep):
    """A list with one sentence if Millstream was not a `dist` build, and otherwise an empty one."""
    profiles = {it.get("build_profile") for it in sweep["targets"]} - {None, "dist"}
    return [f"**Measured on a `{profile}` build of Millstream, not `dist`.**" for profile in profiles]


def headline(results):
    sweep = load(results / "partitions" / "partitions.json")
    version, machine = setup(sweep)
    rows = [
        ["Peak throughput, 100-byte records/s", *cells(results, "small", "acknowledged", "records/s")],
        ["Memory under that load", *cells(results, "small", "memory", "MiB", "MiB")],
        ["Ack latency of one record at a time, p50 / p99", *single_record_latencies(results)],
    ]
    link = "[all results and the method](docs/concepts/results.md#results)"
    caption = f"Apache Kafka {version}, `acks=all`, {machine} ({link})."
    return "\n\n".join([table(TARGETS.values(), rows), caption, *build_warning(sweep)])


def section(results):
    sweep = load(results / "partitions" / "partitions.json")
    record = (results / "build.txt").read_text()
    setting = dict(re.findall(r"(\w+)=(\S+)", record.split("settings:")[1]))
    (version, machine), workload = setup(sweep), sweep["workload"]
    recoveries = len((load(results / "recovery" / f"recovery-{OURS}.json") or {}).get("rounds", []))
    parts = [
        paragraph(f"""These runs used `acks=all` and Apache Kafka {version} on {machine}
            ({sweep["machine"]["cpu"]["model"]}). Kafka's fsync is `flush.messages=1`. CPU figures
            [exclude]({HARNESS_LINK}#resource-usage) the kernel's shared threads."""),
        *build_warning(sweep),
        f"![Ack latency by the number of partitions]({RESULTS_LINK}/latency.svg)",
        paragraph(f"""Latency and CPU are measured at {workload["produce"]["rate"]:,.0f} records/s of
            {workload["records"]["bytes"]:,} bytes, with one consumer. The
            [bare\0disk]({HARNESS_LINK}#partition-sweep) is one thread that makes the same records durable."""),
        sweep_table(sweep),
        other_table(results),
        paragraph(f"""Medians of interleaved runs of {setting["SECONDS_EACH"]} s. Rounds: {setting["ROUNDS"]}, but
            {setting["PEAK_ROUNDS"]} for the partition sweep's peaks, at most {setting["LARGE_ROUNDS"]} above 1,000
            partitions, 1 for offset commits and {recoveries} for the kill. Except for the kill, Kafka was warmed
            up for at least {setting["RUN_IN"]} s.
            [The\0report]({RESULTS_LINK}/report.md) has each figure's spread, and
            [these\0notes]({RESULTS_LINK}/README.md) describe the build and the machine."""),
        *replication(results, setting),
    ]
    return "\n\n".join(parts)


def notes(results):
    return f"""# How these results were made

```
{(results / "build.txt").read_text().strip()}
```

[report.md](report.md) has every figure with its spread, `report.html` has the plots, and each JSON file has the command, the
seed, the machine and the limits. `doctor.txt` lists the properties of the machine that distort results. `long/` holds the parts that `--quick`
does not regenerate, with their own `build.txt`.

- While a program fsyncs often, the host of a virtual machine may stop the whole machine for 5 to 15 ms at a time. That shows in
  the p99 of everything that fsyncs, the bare disk included, and makes the load generator late.
- A run of a few seconds fits into the page cache, so the disk does not limit a Kafka that does not fsync."""


def with_block(page, name, text):
    """Returns the page with `text` between its markers of this name."""
    begin, end = f"<!-- {name}:begin -->\n", f"<!-- {name}:end -->"
    updated, count = re.subn(f"{begin}.*?{end}", lambda _: f"{begin}{text}\n{end}", page.read_text(), flags=re.S)
    if count != 1:
        sys.exit(f"{page} must have exactly one block from {begin.strip()} to {end}")
    return updated


def update(results, root):
    """Rewrites both pages, or neither."""
    blocks = [(root / "README.md", "headline", headline), (root / "docs/concepts/results.md", "results", section)]
    for page, text in [(page, with_block(page, name, write(results))) for page, name, write in blocks]:
        page.write_text(text)


def shorten(bench, scratch, files):
    for file in map(Path, files):
        file.write_text(file.read_text().replace(f'"{bench}"', '"millstream-bench"').replace(scratch, "SCRATCH"))


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["section", results]:
            print(section(Path(results)))
        case ["notes", results]:
            print(notes(Path(results)))
        case ["update", results, root]:
            update(Path(results), Path(root))
        case ["shorten", bench, scratch, *files]:
            shorten(bench, scratch, files)
        case _:
            sys.exit(__doc__)
