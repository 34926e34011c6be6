"""Reads the scenarios and the known differences. README.md describes both formats."""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

import yaml

HERE = Path(__file__).parent


class ProjectFile(NamedTuple):
    text: str
    mode: int = 0o644
    uid: int = 0
    gid: int = 0


@dataclass(frozen=True)
class Scenario:
    name: str
    # By the path in the project's folder.
    files: Mapping[str, ProjectFile]
    # The shell script of each step, by its name.
    steps: Mapping[str, str]
    is_exhaustive: bool


class Difference(NamedTuple):
    """An aspect in which the engines differ. A value is `absent` if only the other engine has the aspect."""

    scenario: str
    step: str
    aspect: str
    orchestra: str
    docker: str

    def __str__(self) -> str:
        return f"{self.step} / {self.aspect}: Orchestra has {self.orchestra!r}, and Docker {self.docker!r}"


@dataclass(frozen=True)
class KnownDifference:
    """An entry of differences.yaml."""

    reason: str
    # The scenario that must show it.
    seen_in: str
    # A regular expression for some of the fields of `Difference`.
    patterns: Mapping[str, str]
    # A regular expression for what Orchestra must print about it, or "".
    warning: str
    # Whether it shows only on some machines, so that the scenario need not show it.
    depends_on_machine: bool

    def covers(self, difference: Difference) -> bool:
        return all(re.fullmatch(pattern, getattr(difference, key)) for key, pattern in self.patterns.items())


def read_scenarios() -> list[Scenario]:
    return [_scenario(path) for path in sorted((HERE / "scenarios").glob("*.yaml"))]


def _scenario(path: Path) -> Scenario:
    document = yaml.safe_load(path.read_text())
    assert document.keys() <= {"files", "steps", "exhaustive"}, path
    files = {
        name: ProjectFile(file) if isinstance(file, str) else ProjectFile(**file)
        for name, file in document["files"].items()
    }
    return Scenario(path.stem, files, document["steps"], document.get("exhaustive", False))


def read_known_differences() -> list[KnownDifference]:
    known = []
    for entry in yaml.safe_load((HERE / "differences.yaml").read_text()):
        assert entry.keys() <= {"reason", "where", "seen in", "warning", "depends on the machine"}, entry
        patterns = {key: str(pattern) for key, pattern in entry["where"].items()}
        seen_in = entry.get("seen in") or patterns["scenario"]
        depends_on_machine = entry.get("depends on the machine", False)
        known.append(
            KnownDifference(entry["reason"], seen_in, patterns, entry.get("warning", ""), depends_on_machine)
        )
    return known
