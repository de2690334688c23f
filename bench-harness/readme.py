#!/usr/bin/env python3
"""The text that publish.sh derives from its results. Medians are the harness's own, so they equal the report's.

    readme.py section RESULTS               print the README's section "Measured"
    readme.py update README                 replace that section with standard input
    readme.py notes RESULTS                 print RESULTS/README.md
    readme.py shorten BENCH SCRATCH FILE... remove this machine's paths from result files
"""

import json
import re
import statistics
import sys
import textwrap
from pathlib import Path

HEADING = "## Measured"
OURS, FLUSHING, DEFAULT, DISK = "millstream", "kafka", "kafka-default", "bare disk"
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
    return MISSING if p50_us is None else f"{number(p50_us, divisor=1e3)} and {number(p99_us, 'ms', 1e3)}"


def table(headings, rows):
    lines = ["| | " + " | ".join(headings) + " |", "|--|" + "--:|" * len(headings)]
    return "\n".join(lines + ["| " + " | ".join(row) + " |" for row in rows])


def paragraph(text):
    return textwrap.fill(" ".join(text.split()), 130, break_long_words=False, break_on_hyphens=False)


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
        rows.append([f"{count:,} partitions: acknowledged, p50 and p99", *(latency(it, count) for it in targets)])
        cpu = (number(median(it, count, "paced", "cpu_us_per_record"), "µs") for it in targets)
        rows.append(["&ensp;CPU for a record", *cpu])
        rows.append(["&ensp;peak, records a second", *(number(median(it, count, "peak", "acked_per_s")) for it in targets)])
    text = table(["Millstream", "Kafka's default, not flushing", "bare disk, flushing"], rows)
    notes = {
        "†": "The load generator was late in some of these runs; its delay is included.",
        "‡": f"Less than {KEPT_UP:.0%} of the rate was acknowledged in time: latency may grow with the length of the run.",
        MISSING: "No run was counted; the report says why.",
    }
    notes = " ".join(f"{mark} {note}" for mark, note in notes.items() if mark in text)
    return f"{text}\n\n{paragraph(notes)}".strip()


def other_table(results):
    def compared(part, target, name, unit):
        figures = (load(results / part / "comparison.json") or {}).get("table", {"labels": []})
        if target not in figures["labels"]:
            return None
        row = next((row for row in figures["rows"] if (row["name"], row["unit"]) == (name, unit)), None)
        return row and (row["figures"][figures["labels"].index(target)] or {}).get("median")

    def row(title, part, name, unit, shown_unit=""):
        return [title, *(number(compared(part, it, name, unit), shown_unit) for it in targets)]

    def commits(target, shown):
        found = load(results / f"groups-commits-{target}.json")
        return shown(found["commits"]) if found and not found["why_incomplete"] else MISSING

    def recovery(target):
        found = load(results / "recovery" / f"recovery-{target}.json")
        if not found or not found["rounds"] or any(it["lost"] for it in found["rounds"]):
            return MISSING
        return number(statistics.median(it["killed_first_ack_ms"] for it in found["rounds"]), "s", 1e3)

    targets = (OURS, FLUSHING, DEFAULT)
    single = (latencies(*(compared("durable", it, name, "µs") for name in ("ack p50", "ack p99"))) for it in targets)
    gib = (load(results / "recovery" / f"recovery-{OURS}.json") or {}).get("gib")
    rows = [
        row("100-byte values as fast as they are taken: acknowledged a second", "small", "acknowledged", "records/s"),
        row("&ensp;read by a consumer at the same time", "small", "delivered", "records/s"),
        row("&ensp;broker CPU for a record", "small", "broker CPU", "µs/record", "µs"),
        row("&ensp;memory", "small", "memory", "MiB", "MiB"),
        ["one record at a time: acknowledged, p50 and p99", *single],
        row("&ensp;broker CPU for a record", "durable", "broker CPU", "µs/record", "µs"),
        ["50 consumers, a group each: offset commits a second", *(commits(it, lambda c: number(c["per_s"])) for it in targets)],
        ["&ensp;p99", *(commits(it, lambda c: number(c["latency"]["p99_us"], "ms", 1e3)) for it in targets)],
        [f"killed with {number(gib, 'GiB')} of data: first record acknowledged after", *map(recovery, targets)],
    ]
    return table(["Millstream", "Kafka, flushing", "Kafka's default, not flushing"], rows)


def section(results):
    sweep = load(results / "partitions" / "partitions.json")
    record = (results / "build.txt").read_text()
    setting = dict(re.findall(r"(\w+)=(\S+)", record.split("settings:")[1]))
    machine, workload = sweep["machine"], sweep["workload"]
    version = next((it["version"] for it in sweep["targets"] if it["name"] == DEFAULT), "")
    kind = "virtual machine" if machine.get("virtualisation") else "machine"
    recoveries = len((load(results / "recovery" / f"recovery-{OURS}.json") or {}).get("rounds", []))
    parts = [
        HEADING,
        paragraph(f"""Millstream and Apache Kafka {version} on one {kind} with {machine["cpu"]["logical"]} CPUs
            ({machine["cpu"]["model"]}), which broker and load share; `acks=all`. Millstream flushes before it acknowledges,
            always. Kafka does so with `flush.messages=1`; by default it leaves the flush to the operating system."""),
        "![Latency to acknowledgement by the number of partitions](bench-harness/results/latency.svg)",
        paragraph(f"""{workload["produce"]["rate"]:,.0f} records of {workload["records"]["bytes"]:,} bytes a second, read by one
            consumer; then as fast as they are taken. The bare disk is one thread that makes the same records durable, with no
            network."""),
        sweep_table(sweep),
        other_table(results),
        paragraph(f"""Medians of runs of {setting["SECONDS_EACH"]} s, targets in turn. Rounds: {setting["ROUNDS"]}; for the
            sweep's peaks {setting["PEAK_ROUNDS"]}, above 1,000 partitions at most {setting["LARGE_ROUNDS"]}, for offset commits 1, for the kill {recoveries}. Except for the kill, Kafka has had
            load for at least {setting["RUN_IN"]} s before, so that its JVM has compiled. Each row with its spread is in
            [the\0report](bench-harness/results/report.md) (with plots: `bench-harness/results/report.html`), beside
            [how\0these\0results\0were\0made](bench-harness/results/README.md). A consumer 20 GiB behind and 10,000 group members
            have [a\0report\0of\0their\0own](bench-harness/results/long/report.md). `bench-harness/publish.sh\0--quick` renews this
            section on your machine; [docs/benchmarking.md](docs/benchmarking.md) says how it is measured, and what such
            figures cannot say.""").replace("\0", " "),
    ]
    return "\n\n".join(parts)


def notes(results):
    return f"""# How these results were made

```
{(results / "build.txt").read_text().strip()}
```

[report.md](report.md) has every figure with its spread, `report.html` has the plots, and each JSON file has the command, the
seed, the machine and the limits. `doctor.txt` lists what on the machine spoils figures. `long/` holds the parts that `--quick`
does not renew, with a `build.txt` of their own.

- While a program fsyncs often, the host of a virtual machine may stop the whole machine for 5 to 15 ms at a time. That shows in
  the p99 of everything that fsyncs, the bare disk included, and makes the load generator late.
- A run of a few seconds fits into the page cache, so the disk does not limit a Kafka that does not flush."""


def update(readme, text):
    pattern = re.compile(rf"^{HEADING}\n.*?(?=^## |\Z)", re.M | re.S)
    updated, count = pattern.subn(lambda _: text.strip() + "\n\n", readme.read_text())
    if count != 1:
        sys.exit(f"{readme} must have exactly one heading '{HEADING}'; paste the section by hand")
    readme.write_text(updated)


def shorten(bench, scratch, files):
    for file in map(Path, files):
        file.write_text(file.read_text().replace(f'"{bench}"', '"millstream-bench"').replace(scratch, "SCRATCH"))


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["section", results]:
            print(section(Path(results)))
        case ["notes", results]:
            print(notes(Path(results)))
        case ["update", readme]:
            update(Path(readme), sys.stdin.read())
        case ["shorten", bench, scratch, *files]:
            shorten(bench, scratch, files)
        case _:
            sys.exit(__doc__)
