"""Compares the results of a run with expected-failures.txt and with the counts in the manual."""

from collections import Counter
from dataclasses import astuple, dataclass
from pathlib import Path

from lists import HERE, Entry, Job, read_with_reasons, without_variant

REPOSITORY = HERE.parent.parent


@dataclass(frozen=True)
class Result:
    """A line of results.tsv. Its outcome is passed, failed, panicked or skipped, or broken for a class."""

    outcome: str
    name: str
    seconds: str
    parameters: str
    message: str


def read_results(job: Job, folder: Path) -> list[Result]:
    file = folder / "results.tsv"
    lines = file.read_text(errors="replace").split("\n") if file.exists() else []
    results = [Result(*line.split("\t")) for line in lines if line.count("\t") == 4]

    if "end" not in lines:
        results.append(Result("broken", job.name, "0", "", "the JVM did not finish: see output.log"))
    elif all(result.outcome == "skipped" for result in results):
        results.append(Result("broken", job.name, "0", "", "no test has run"))
    return results


class Report:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.expected = {entry.name: entry for entry in read_with_reasons("expected-failures.txt")}
        self.jobs: list[Job] = []
        self.results: list[Result] = []

    def add(self, job: Job, results: list[Result]) -> str:
        """Returns the line of progress for a job that has ended."""
        self.jobs.append(job)
        self.results += results

        unexpected = sum(self.is_unexpected(result) for result in results)
        passed = sum(result.outcome == "passed" for result in results)
        ran = sum(result.outcome not in ("skipped", "broken") for result in results)
        verdict = f"FAILED: {unexpected} not expected" if unexpected else "as expected"
        return f"{job.name}: {passed} of {ran} pass, {verdict}"

    def entry_for(self, result: Result) -> Entry | None:
        return self.expected.get(result.name) or self.expected.get(without_variant(result.name))

    def is_unexpected(self, result: Result) -> bool:
        if result.outcome == "failed":
            return self.entry_for(result) is None
        return result.outcome in ("panicked", "broken")

    def count(self, outcome: str) -> int:
        return sum(result.outcome == outcome for result in self.results)

    def tests_that_ran(self) -> list[Result]:
        return [result for result in self.results if result.outcome not in ("skipped", "broken")]

    def listed_by_cause(self, results: list[Result]) -> Counter[str]:
        entries = [self.entry_for(result) for result in results]
        return Counter(entry.section for entry in entries if entry)

    def finish(self, is_whole_run: bool) -> bool:
        """Prints and writes the conclusions, and returns whether the run has passed."""
        if is_whole_run:
            lines = sorted("\t".join(astuple(result)) + "\n" for result in self.results)
            (self.folder / "results.tsv").write_text("".join(lines))

        self.print_counts()
        self.print_listed_tests_that_pass()

        unexpected = [result for result in self.results if self.is_unexpected(result)]
        if unexpected:
            self.print_unexpected(unexpected)

        problems = self.entries_without_test(is_whole_run)
        if is_whole_run:
            problems += self.outdated_counts()
        for problem in problems:
            print(f"FAILED: {problem}")
        return not unexpected and not problems

    def print_counts(self) -> None:
        failed = [result for result in self.results if result.outcome == "failed"]
        print(f"\n{self.count('passed'):5} of {len(self.tests_that_ran())} tests pass")
        for cause, count in self.listed_by_cause(failed).most_common():
            print(f"{count:5} fail as expected: {cause}")
        print(f"{self.count('skipped'):5} are skipped: variants that repeat")
        print(f"The results, and the brokers' logs of each failure, are in {self.folder}")

    def print_listed_tests_that_pass(self) -> None:
        """These do not fail the run, because a test that depends on an order can pass by chance."""
        for result in self.results:
            if result.outcome == "passed" and self.entry_for(result):
                print(f"NOTE: {result.name} passes, but is in expected-failures.txt")

    def print_unexpected(self, results: list[Result]) -> None:
        print("\nFAILED, and not expected. These lines have the form of expected-failures.txt:\n")
        for result in sorted(results, key=lambda result: result.name):
            message = "A broker has panicked." if result.outcome == "panicked" else result.message
            print(f"{result.name}\n    {message[:300]}")

        classes = sorted({result.name.partition(".")[0] for result in results})
        print(f"\nTo run these classes again: make kafka-suite CLASS='{' '.join(classes)}'")
        methods = sorted({without_variant(result.name) for result in results})
        print(f"To run only these tests again: make kafka-suite CLASS='{' '.join(methods)}'")

    def entries_without_test(self, is_whole_run: bool) -> list[str]:
        names = {result.name for result in self.tests_that_ran()}
        names |= {without_variant(name) for name in names}
        whole_classes = {job.name for job in self.jobs if not job.methods}

        due = [name for name in self.expected if is_whole_run or name.partition(".")[0] in whole_classes]
        return [f"expected-failures.txt has {name}, which did not run" for name in due if name not in names]

    def outdated_counts(self) -> list[str]:
        """The documents count the listed tests as failures and all others as passes."""
        ran = self.tests_that_ran()
        causes = self.listed_by_cause(ran)
        passes = len(ran) - sum(causes.values())

        wanted = [("README.md", f"{passes:,} of {len(ran):,}"), ("docs/compatibility.md", f"| {passes:,} | ")]
        wanted += [("docs/compatibility.md", f"| {count} | {cause} |") for cause, count in causes.items()]
        missing = [(page, text) for page, text in wanted if text not in (REPOSITORY / page).read_text()]
        return [f"{page} should say: {text}" for page, text in missing]
