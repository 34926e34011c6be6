"""Reads Ginkgo's reports, and counts the specs of each area."""

import json
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple


class Spec(NamedTuple):
    """One spec that was to run. `failure` says why it failed or skipped itself, and is empty if it passed."""

    name: str
    seconds: float
    failure: str
    output: str
    is_skipped: bool = False

    @property
    def area(self) -> str:
        """The group of Kubernetes that owns the spec, such as `apps`."""
        found = re.search(r"\[sig-([a-z-]+)\]", self.name)
        return found[1] if found else "the suite itself"


def read(report: Path) -> Iterator[Spec]:
    """Yields the specs of a report. One that has skipped itself has not passed, nor has a failed set-up."""
    (suite,) = json.loads(report.read_text())
    left = suite["PreRunStats"]["SpecsThatWillRun"]
    for spec in suite["SpecReports"] or ():
        failure = spec.get("Failure", {}).get("Message", "")
        state = spec["State"]
        is_spec = spec["LeafNodeType"] == "It"
        was_chosen = state != "skipped" or failure
        if was_chosen and (is_spec or state != "passed"):
            name = " ".join(
                [*(spec["ContainerHierarchyTexts"] or ()), spec["LeafNodeText"] or spec["LeafNodeType"]]
            )
            why = "" if state == "passed" else failure or state
            left -= is_spec
            output = spec.get("CapturedGinkgoWriterOutput", "")
            yield Spec(name, spec["RunTime"] / 1e9, why, output, is_skipped=state == "skipped")
    yield from [Spec("a spec that was not begun", 0, "the suite has ended early", "")] * left


class PassedSpecs:
    """The specs that have passed so far, which a file keeps for `--resume`. Without `resume`, it starts empty."""

    def __init__(self, file: Path, *, resume: bool) -> None:
        self._file = file
        self._earlier: list[Spec] = []
        if resume and file.exists():
            self._earlier = [Spec(name, seconds, "", "") for name, seconds in json.loads(file.read_text())]
        else:
            file.unlink(missing_ok=True)

    def patterns(self) -> list[str]:
        """Returns a regular expression for the name of each spec of earlier runs, for Ginkgo's --skip."""
        # A report's name of a spec has a further space for each container without a text.
        return [" +" + " +".join(map(re.escape, spec.name.split())) + " *$" for spec in self._earlier]

    def add(self, specs: Iterable[Spec]) -> list[Spec]:
        """Records the specs of this run that have passed. Returns all of its specs, after the earlier ones."""
        together = [*self._earlier, *specs]
        self._file.write_text(
            json.dumps([(spec.name, spec.seconds) for spec in together if not spec.failure])
        )
        return together


def summary(specs: Sequence[Spec]) -> str:
    """Returns the failures and skips, each with its first words, and then the count for each area."""
    failed = sorted(spec for spec in specs if spec.failure)
    lines = []
    for spec in failed:
        outcome = "SKIPPED" if spec.is_skipped else "FAILED"
        lines += [f"{outcome} {spec.name}", f"       {' '.join(spec.failure.split())[:300]}"]
    run = Counter(spec.area for spec in specs)
    missed = Counter(spec.area for spec in failed)
    lines += ["", *(f"{area:<18}{count - missed[area]:>4} of {count}" for area, count in sorted(run.items()))]
    return "\n".join([*lines, f"{'all':<18}{len(specs) - len(failed):>4} of {len(specs)}"])
