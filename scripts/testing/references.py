"""Finds the tests that use a file for which no coverage is recorded: a helper of tests, a script, an example or data.

Such files are used by name, so it follows the imports and the strings of tests and scripts. A false match only
runs more tests.
"""

import re
from collections import defaultdict
from collections.abc import Mapping
from pathlib import PurePosixPath

_DOCSTRING_OR_COMMENT = re.compile(r'^ *(""".*?"""|#[^\n]*)', re.MULTILINE | re.DOTALL)
_FROM_IMPORT = re.compile(r"^ *from ([\w.]+) import (\([^)]*|.*)", re.MULTILINE)
# Our modules are also named in `import` statements, in strings and after `python -m`.
_MODULE = re.compile(r"\b(?:orchestra|orchestra_agent|scripts|tests)(?:\.\w+)+")
# The last word of a string, or a path within a command.
_FILE = re.compile(r'(?<=[" ])[\w./-]+(?=")|(?<![\w./-])[\w.-]*/[\w./-]+')


def is_test(path: str) -> bool:
    return path.startswith("tests/") and re.fullmatch(r"test_\w+\.py", PurePosixPath(path).name) is not None


def module_name(path: str) -> str:
    """Returns the name under which a Python file is imported."""
    return path.removeprefix("agents/").removesuffix(".py").removesuffix("/__init__").replace("/", ".")


class References:
    """An index of the modules and files that each of some texts names, outside of comments and docstrings."""

    def __init__(self, texts: Mapping[str, str]) -> None:
        self._paths = list(texts)
        self._importers: dict[str, set[str]] = defaultdict(set)
        # By the last part of a path, and by its last two parts. It may lead to a file or to a folder.
        self._naming: dict[str, set[str]] = defaultdict(set)
        for path, text in texts.items():
            code = _DOCSTRING_OR_COMMENT.sub("", text)
            modules = _MODULE.findall(code)
            for package, names in _FROM_IMPORT.findall(code):
                modules += [package, *(f"{package}.{name}" for name in re.findall(r"\w+", names))]
            for module in modules:
                self._importers[module].add(path)
            for file in _FILE.findall(code):
                parts = file.rstrip("/").split("/")
                self._naming[parts[-1]].add(path)
                self._naming["/".join(parts[-2:])].add(path)

    def importers(self, path: str) -> set[str]:
        """Returns the texts that import the Python file at `path`."""
        return self._importers[module_name(path)]

    def users(self, path: str) -> set[str]:
        """Returns the texts that refer to `path` directly."""
        file = PurePosixPath(path)
        if file.name == "conftest.py":
            return {other for other in self._paths if other.startswith(f"{file.parent}/")}
        if file.name in ("__init__.py", "__main__.py"):
            return self.importers(str(file.with_name("__init__.py")))
        if file.suffix == ".py":
            return self.importers(path) | self._naming[file.name]
        if path == "scripts/install":
            # No test runs it, but all of them name it in the message about a missing program.
            return set()
        if str(file.parent) == "scripts":
            # The names of shell scripts, such as `up`, are everyday words. Only the folder tells them apart.
            return self._naming[path] | (self._naming[file.name] & self._naming["scripts"])
        # Data is also used through a folder that contains it.
        names = [file.name, *(folder.name for folder in file.parents[:-1] if folder.name != "tests")]
        return next((self._naming[name] for name in names if self._naming[name]), set())

    def tests_that_use(self, path: str) -> list[list[str]]:
        """Returns the test files that use `path`: one list for each distance, direct users first."""
        reached = {path}
        last = {path}
        by_distance = []
        while last:
            last = {user for file in last for user in self.users(file)} - reached
            reached |= last
            if tests := sorted(filter(is_test, last)):
                by_distance.append(tests)
        return by_distance
