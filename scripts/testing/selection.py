"""Decides which files of tests a change affects, and how close each is to the change. It does no I/O.

`changed.py` gives it the files of the checkout and the recorded coverage. Wherever these cannot tell what an edit
affects, the selection takes the tests of the surrounding function, file or package, and adds a note.
"""

import ast
import math
import re
from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cache
from pathlib import PurePosixPath

from scripts.testing.changes import WHOLE_MODULE, Change, compare, names_bound
from scripts.testing.costs import COSTS_FILE, Costs
from scripts.testing.coverage_map import MAP_FILE, PRODUCT, CoverageMap, TestSet
from scripts.testing.references import References, is_test
from scripts.testing.statements import IMPORT_TIME, Scopes, Statement, by_scope, fingerprint

# Every test depends on these.
_FOUNDATIONS = (
    "protos/",
    "pyproject.toml",
    "setup.py",
    "scripts/generators/protoc.py",
    "tests/conftest.py",
    "tests/runner/",
)
# These tests read the manual and the source files as text, which coverage does not show.
_ALWAYS = ("tests/unit/test_docs.py", "tests/unit/test_child_programs.py")
# If no test refers to one of these files, a change to it selects nothing instead of every test.
_HARMLESS = re.compile(rf"docs/.*|.*\.md|scripts/.*|tests/.*\.py|\.\w.*|{COSTS_FILE}|{MAP_FILE}")

# How much each kind of evidence adds to a test file's closeness. The weight is shared among all files that give the
# same evidence, so a statement that only two files run brings them closer than one that every cluster runs.
_RUNS_THE_EDIT = 4.0
_RUNS_THE_FUNCTION = 2.0
_RUNS_THE_FILE = 1.0
_IMPORTS_THE_FILE = 2.0
_USES_THE_FILE = 8.0
# The cost that is assumed for a file whose cost is not recorded.
_UNKNOWN_CPU_SECONDS = 5.0


@dataclass
class Selection:
    """The files of tests that a change affects."""

    # For each affected file, a measure of how likely it is to notice a mistake in the change.
    closeness: dict[str, float] = field(default_factory=lambda: defaultdict(float))
    # The reasons for which more is selected than the recorded coverage asks for.
    notes: list[str] = field(default_factory=list)
    # Whether the change may affect any test.
    is_everything: bool = False

    def in_order(self, costs: Costs) -> list[str]:
        """Returns the files in the order that is likely to find a mistake soonest: close and cheap ones first."""

        def worth(file: str) -> float:
            return self.closeness[file] / math.sqrt(1 + cpu_seconds(file, costs))

        return sorted(sorted(self.closeness), key=worth, reverse=True)


def cpu_seconds(file: str, costs: Costs) -> float:
    return costs[file].cpu_seconds if file in costs else _UNKNOWN_CPU_SECONDS


def select(old_texts: Mapping[str, str], texts: Mapping[str, str], coverage: CoverageMap) -> Selection:
    """Selects the tests for a change.

    `old_texts` has each changed file as it was, and `texts` has the Python files and scripts as they are now. A file
    that is missing from `texts` was deleted, or is no code. It raises SyntaxError for a changed file that is broken.
    """
    return _Selector(old_texts, texts, coverage).run()


def _derived(statement: Statement, name: str) -> list[str]:
    """Returns the top-level names that depend on `name` through a statement that runs on import."""
    if isinstance(statement.node, ast.ImportFrom):
        return [alias.asname or name for alias in statement.node.names if alias.name == name]
    return [bound for bound in names_bound(statement) if bound != WHOLE_MODULE]


class _Selector:
    """The state of one call of `select`."""

    def __init__(self, old_texts: Mapping[str, str], texts: Mapping[str, str], coverage: CoverageMap) -> None:
        self._old_texts = old_texts
        self._texts = texts
        self._coverage = coverage
        self._tests = set(filter(is_test, texts))
        product = {path: text for path, text in texts.items() if path.startswith(PRODUCT)}
        self._in_product = References(product)
        self._in_tests = References({path: text for path, text in texts.items() if path not in product})
        self._selection = Selection()
        # Evidence that orders the affected tests, but makes no test affected.
        self._hints: dict[str, float] = defaultdict(float)
        self._old_scopes = cache(self._parse_old)

    def _parse_old(self, path: str) -> Scopes:
        return by_scope(self._old_texts[path] if path in self._old_texts else self._texts[path])

    def run(self) -> Selection:
        changes: dict[str, Change] = {}
        for path in self._old_texts:
            if path.startswith(PRODUCT) and path.endswith(".py"):
                changes[path] = compare(self._old_scopes(path), by_scope(self._texts.get(path, ""), path))
            else:
                self._other_file(path)
        used = {name for change in changes.values() for name in change.used}
        for path, change in changes.items():
            self._source_file(path, change, used)
        if any(change != Change() for change in changes.values()):
            self._unrecorded_tests()
        self._take([file for file in _ALWAYS if file in self._tests], 0.0)

        closeness = self._selection.closeness
        self._selection.closeness = {
            file: value + self._hints[file] for file, value in closeness.items() if file in self._tests
        }
        return self._selection

    def _take(self, files: list[str], weight: float) -> None:
        for file in files:
            self._selection.closeness[file] += weight / len(files)

    def _take_set(self, tests: TestSet, weight: float) -> None:
        self._take(self._coverage.names(tests), weight)

    def _hint(self, sets: list[TestSet], weight: float) -> None:
        """Shares a weight evenly among sets of tests, and each share among the tests of its set."""
        for tests in set(sets) - {0}:
            files = self._coverage.names(tests)
            for file in files:
                self._hints[file] += weight * sets.count(tests) / len(sets) / len(files)

    def _note(self, text: str) -> None:
        if text not in self._selection.notes:
            self._selection.notes.append(text)

    def _everything(self, why: str) -> None:
        self._note(f"{why}, so every test runs")
        self._selection.is_everything = True
        self._take(list(self._tests), 0.0)

    def _other_file(self, path: str) -> None:
        """Selects for a file that has no recorded coverage."""
        if path.startswith(_FOUNDATIONS):
            self._everything(f"any test may depend on {path}")
            return
        if path.startswith(PRODUCT):
            self._surroundings(path, f"{path} is not Python")
            return
        by_distance = self._in_tests.tests_that_use(path)
        for distance, tests in enumerate(by_distance):
            self._take(tests, _USES_THE_FILE / 4**distance)
        if path in self._tests:
            self._take([path], _USES_THE_FILE)
        if not by_distance and not _HARMLESS.fullmatch(path):
            self._everything(f"no test names {path}")

    def _source_file(self, path: str, change: Change, used: set[str]) -> None:
        """Selects for a Python file of the product. `used` has the names that any edited statement uses."""
        if change == Change():
            return
        for function, positions in change.positions.items():
            self._statements(path, function, positions)
        redefined = set(change.redefined)
        for name in change.added:
            owner, _, own_name = name.rpartition(".")
            # New code that an edited statement uses runs only through that statement. Other new code may override a
            # method, or register itself.
            if own_name not in used and owner not in change.added:
                redefined.add(owner.partition(".")[0] or WHOLE_MODULE)
        if redefined:
            self._users_of_names(path, redefined)

        importers = sorted(self._in_tests.importers(path) & self._tests)
        # A test can also use a constant or a class without running any function that is recorded for it.
        if redefined or change.added or not change.positions:
            self._take(importers, _IMPORTS_THE_FILE)
        else:
            for file in importers:
                self._hints[file] += _IMPORTS_THE_FILE / len(importers)
        functions = self._coverage.files.get(path, {}).values()
        self._hint([tests for function in functions for tests in function.by_statement], _RUNS_THE_FILE)

    def _statements(
        self, path: str, function: str, positions: set[int], *, are_edited: bool = True
    ) -> TestSet:
        """Selects the tests that run some statements of a function, and returns them."""
        recorded = self._coverage.files.get(path, {}).get(function)
        if recorded is None:
            self._surroundings(path, f"{function} in {path} is newer than the recorded coverage")
            return 0
        if recorded.fingerprint == fingerprint(self._old_scopes(path)[function]):
            sets = [recorded.by_statement[position] for position in sorted(positions)]
        else:
            self._note(f"{function} in {path} has changed since it was recorded, so all its callers count")
            sets = [recorded.by_statement[0]]
        if are_edited and not any(sets):
            if not recorded.by_statement[0]:
                self._surroundings(path, f"no test is known to call {function} in {path}")
                return 0
            self._note(
                f"no test is known to run the edited lines of {function} in {path}, so all its callers count"
            )
            sets = [recorded.by_statement[0]]
        tests = 0
        for each in sets:
            self._take_set(each, (_RUNS_THE_EDIT if are_edited else _RUNS_THE_FILE) / len(sets))
            tests |= each
        if are_edited:
            self._hint(recorded.by_statement, _RUNS_THE_FUNCTION)
        return tests

    def _users_of_names(self, path: str, names: set[str]) -> None:
        """Selects the tests that run a statement which uses one of a module's names, directly or by way of others."""
        if WHOLE_MODULE in names:
            self._surroundings(path, f"{path} does something else when it is imported")
        pending = [(path, name) for name in names - {WHOLE_MODULE}]
        seen = set(pending)
        tests = 0
        while pending:
            module, name = pending.pop()
            for user in self._files_that_may_use(module, name):
                for scope, statements in self._old_scopes(user).items():
                    positions = {at for at, each in enumerate(statements) if name in each.names_used()}
                    if scope == IMPORT_TIME:
                        derived = {
                            (user, bound) for at in positions for bound in _derived(statements[at], name)
                        }
                        pending += derived - seen
                        seen |= derived
                        continue
                    if user == module and scope.partition(".")[0] == name:
                        # It is that function, or a method of that class.
                        positions.add(0)
                    if positions:
                        tests |= self._statements(user, scope, positions, are_edited=False)
        if not tests and names != {WHOLE_MODULE}:
            self._surroundings(path, f"no test is known to use {', '.join(sorted(names))} of {path}")

    def _files_that_may_use(self, path: str, name: str) -> list[str]:
        if name.startswith("_"):
            return [path]
        return [
            path,
            *(other for other in sorted(self._in_product.importers(path)) if name in self._texts[other]),
        ]

    def _surroundings(self, path: str, why: str) -> None:
        """Selects the tests that call a function of a file or, if none does, of the nearest package that has some."""
        for place in (path, *(f"{folder}/" for folder in PurePosixPath(path).parents[:-1])):
            if tests := self._coverage.callers(place):
                self._note(f"{why}, so all tests of {'that file' if place == path else place} count")
                self._take_set(tests, _RUNS_THE_FILE)
                return
        self._everything(why)

    def _unrecorded_tests(self) -> None:
        unknown = sorted(self._tests - {*self._coverage.tests, *self._old_texts})
        if unknown:
            self._note(
                f"{len(unknown)} files of tests are newer than the recorded coverage, so they count too"
            )
            self._take(unknown, _RUNS_THE_FILE)
