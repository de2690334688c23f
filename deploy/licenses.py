#!/usr/bin/env python3
"""Prints the third-party code in the binaries, and each distinct license text with the code that uses it."""
import collections
import json
import pathlib
import subprocess

ROOT = pathlib.Path(__file__).resolve().parent.parent
# Each vendored library is a subdirectory with its license.
VENDORED = {"broker/http/console/vendor": "the web console", "broker/schema/vendor": "the built-in Protobuf imports"}


def cargo(*arguments):
    return subprocess.run(["cargo", *arguments, "--locked"], check=True, capture_output=True, text=True).stdout


def texts(directory):
    """A crate's license files, or else those of the library that it bundles. Some crates only name their license."""
    names = ("license", "licence", "copying", "copyright", "notice")
    for pattern in ("*", "*/*"):
        files = sorted(path for path in directory.glob(pattern) if path.is_file() and path.name.lower().startswith(names))
        if files:
            break
    return [path.read_text(errors="replace").strip() for path in files]


def main():
    crates = {f"{it['name']} v{it['version']}": it for it in json.loads(cargo("metadata", "--format-version=1"))["packages"]}
    linked = cargo("tree", "--package=broker", "--package=bench-harness", "--edges=normal", "--prefix=none", "--format={p}")
    users = collections.defaultdict(list)
    for name in sorted({" ".join(line.split()[:2]) for line in linked.splitlines() if line}):
        crate = crates[name]
        if crate["source"]:
            print(f"{name}: {crate['license']}")
            for text in texts(pathlib.Path(crate["manifest_path"]).parent):
                users[text].append(name)
    for parent, place in VENDORED.items():
        for directory in sorted(path for path in (ROOT / parent).iterdir() if path.is_dir()):
            print(f"{directory.name}: in {place}")
            for text in texts(directory):
                users[text].append(directory.name)
    for text, names in users.items():
        print(f"\n{'-' * 80}\n{', '.join(names)}\n\n{text}")


if __name__ == "__main__":
    main()
