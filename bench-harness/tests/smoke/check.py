"""Checks that the results of a comparison are complete: check.py DIR TARGET ..."""

import json
import pathlib
import sys

directory, targets = pathlib.Path(sys.argv[1]), sys.argv[2:]
passed, failed = 0, 0


def check(what, condition, found=""):
    global passed, failed
    if condition:
        passed += 1
    else:
        failed += 1
        print(f"FAIL {what} {found}")


comparison = json.loads((directory / "comparison.json").read_text())
check("the comparison is complete", comparison["complete"])
check("the targets are those requested", [target["name"] for target in comparison["targets"]] == targets)
check("each round has a run of each target", len(comparison["runs"]) == comparison["rounds"] * len(targets))
table = (directory / "comparison.md").read_text()
for row in ("runs counted", "failed", "lost", "duplicated", "reordered", "corrupted"):
    check(f"the table has the row {row}", f"\n| {row} |" in table)
has_valid_run = False
check("no data is left", not (directory / "scratch").exists())
for run in comparison["runs"]:
    name = f"round {run['round']} of {run['target']}"
    check(f"{name} has a result", run["file"] is not None, run["trouble"])
    if run["file"] is None:
        continue
    result = json.loads((directory / run["file"]).read_text())
    records, broker = result["records"], result["broker"]
    due = result["workload"]["produce"]["rate"] * result["workload"]["duration_s"]
    # A busy host makes a run invalid, but its records must still be accounted for.
    check(f"{name} finished", result["outcome"]["kind"] in ("valid", "invalid"), result["outcome"])
    has_valid_run |= result["outcome"]["kind"] == "valid"
    check(f"{name} sent what was due", records["sent"] >= due, records)
    check(f"{name} has everything acknowledged", records["acked"] == records["sent"] and records["failed"] == 0, records)
    check(f"{name} has everything delivered", records["delivered"] == records["acked"], records)
    for fault in ("lost", "duplicated", "reordered", "corrupted"):
        check(f"{name} has nothing {fault}", records[fault] == 0, records)
    latency = result["latency"] or {}
    for kind in ("ack", "end_to_end"):
        times = latency.get(kind) or {"count": 0}
        ordered = times["count"] > 0 and 0 < times["p50_us"] <= times["p99_us"] <= times["max_us"]
        check(f"{name} has {kind} latencies", ordered, times)
    check(f"{name} records the broker's CPU time", broker and broker["user_s"] + broker["system_s"] > 0, broker)
    check(f"{name} records its broker", result["target"]["version"] and result["target"]["pid"], result["target"])
    check(f"{name} records its machine", bool(result["machine"]))
check("the table has figures if, and only if, a run was valid", ("\n| acknowledged |" in table) == has_valid_run)
print(f"{passed} passed, {failed} failed")
sys.exit(failed > 0)
