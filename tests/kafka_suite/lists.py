"""Reads classes.txt, left-out.txt and expected-failures.txt, which have the same form:

    [A section]
    SomeTest.testOne
    SomeTest.testTwo
        An indented text is the reason for the names above it.
"""

import re
from dataclasses import dataclass, replace
from pathlib import Path

HERE = Path(__file__).resolve().parent


@dataclass
class Entry:
    section: str
    name: str
    reason: str = ""


@dataclass(frozen=True)
class Job:
    """The tests that one JVM runs: some methods of a class, or all if none is named."""

    version: str
    full_name: str
    methods: tuple[str, ...] = ()

    @property
    def name(self) -> str:
        return self.full_name.rpartition(".")[2]


def read(file: str) -> list[Entry]:
    entries: list[Entry] = []
    section = ""
    for line in (HERE / file).read_text().splitlines():
        if not line or line.startswith("#"):
            continue

        if line.startswith("["):
            section = line.strip("[]")
        elif line.startswith(" "):
            give_reason(entries, line.strip())
        else:
            entries.append(Entry(section, line))
    return entries


def give_reason(entries: list[Entry], reason: str) -> None:
    for entry in reversed(entries):
        if entry.reason:
            return
        entry.reason = reason


def read_with_reasons(file: str) -> list[Entry]:
    entries = read(file)
    for entry in entries:
        if not entry.section or not entry.reason:
            raise SystemExit(f"{file}: {entry.name} needs a section and a reason")
    return entries


def all_jobs() -> list[Job]:
    return [Job(entry.section, entry.name) for entry in read("classes.txt")]


def chosen_jobs(names: list[str]) -> list[Job]:
    """Finds the jobs for names such as `SomeTest` and `SomeTest.testOne`."""
    known = {job.name: job for job in all_jobs()}
    methods_by_class: dict[str, list[str]] = {}
    for name in names:
        class_name, _, method = without_variant(name).partition(".")
        if class_name not in known:
            raise SystemExit(f"classes.txt has no class {class_name}")
        methods_by_class.setdefault(class_name, []).append(method)

    return [
        replace(known[name], methods=tuple(methods) if all(methods) else ())
        for name, methods in methods_by_class.items()
    ]


def without_variant(name: str) -> str:
    return name.partition("[")[0]


def left_out_pattern() -> str:
    names = [entry.name for entry in read_with_reasons("left-out.txt")]
    return "|".join(re.escape(name).replace(r"\*", ".*") for name in names)
