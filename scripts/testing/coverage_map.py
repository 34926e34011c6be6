"""Which files of tests run each statement of the product: the contents of `tests/coverage.json.xz`.

`record.py` writes the map and `selection.py` reads it. It is in the repository, so that `./scripts/test --changed`
works in a fresh clone. It ages function by function: see `FunctionCoverage`.
"""

import json
import lzma
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple, Self

MAP_FILE = "tests/coverage.json.xz"
# The folders whose statements are recorded.
PRODUCT = ("orchestra/", "agents/")

# A set of test files, as a bit mask over `CoverageMap.tests`.
TestSet = int


class FunctionCoverage(NamedTuple):
    """The record of one function."""

    # The `statements.fingerprint` of the recorded version. For another version, only `by_statement[0]` still holds:
    # the tests that call the function.
    fingerprint: int
    by_statement: list[TestSet]


@dataclass(frozen=True)
class CoverageMap:
    """The recorded coverage of all functions. Statements that run on import are left out: most tests run them."""

    # The paths of the test files that ran.
    tests: list[str]
    # For the path of each source file, its functions by their dotted names.
    files: dict[str, dict[str, FunctionCoverage]]

    def names(self, tests: TestSet) -> list[str]:
        """Returns the paths of the test files in a set."""
        return [test for bit, test in enumerate(self.tests) if tests >> bit & 1]

    def callers(self, prefix: str) -> TestSet:
        """Returns the tests that call any function of the files whose paths start with `prefix`."""
        tests = 0
        for path, functions in self.files.items():
            if path.startswith(prefix):
                for function in functions.values():
                    tests |= function.by_statement[0]
        return tests

    def save(self, root: Path) -> None:
        # Many statements have the same set, so each set is written once, and statements refer to it by number.
        numbers: dict[TestSet, int] = {}
        files = {
            path: {
                name: [fingerprint, *(numbers.setdefault(tests, len(numbers)) for tests in by_statement)]
                for name, (fingerprint, by_statement) in functions.items()
            }
            for path, functions in self.files.items()
        }
        saved = {"tests": self.tests, "sets": [f"{tests:x}" for tests in numbers], "files": files}
        (root / MAP_FILE).write_bytes(lzma.compress(json.dumps(saved, separators=(",", ":")).encode()))

    @classmethod
    def load(cls, root: Path) -> Self:
        saved = json.loads(lzma.decompress((root / MAP_FILE).read_bytes()))
        sets = [int(digits, 16) for digits in saved["sets"]]
        files = {
            path: {
                name: FunctionCoverage(fingerprint, [sets[number] for number in numbers])
                for name, (fingerprint, *numbers) in functions.items()
            }
            for path, functions in saved["files"].items()
        }
        return cls(saved["tests"], files)
