"""Finds the tests that use a file for which no coverage is recorded: a helper of tests, a script, an example or data.

Such files are used by name, so it follows the names in the text of tests and scripts. A false match only runs more.
"""

import re
from collections.abc import Mapping
from pathlib import PurePosixPath


def is_test(path: str) -> bool:
    return path.startswith("tests/") and re.fullmatch(r"test_\w+\.py", PurePosixPath(path).name) is not None


def module_name(path: str) -> str:
    """Returns the name under which a Python file is imported."""
    return path.removeprefix("agents/").removesuffix(".py").removesuffix("/__init__").replace("/", ".")


def imports(text: str, path: str) -> bool:
    """Tells whether a text imports the Python file at `path`, or names it as a module."""
    module = module_name(path)
    package, _, name = module.rpartition(".")
    if module in text and re.search(rf"\b{re.escape(module)}\b(?!\.)", text):
        return True
    opening = f"from {package} import "
    return opening in text and re.search(rf"{re.escape(opening)}(\([^)]*|.*)\b{name}\b", text) is not None


def _names_file(text: str, path: str) -> bool:
    """Tells whether a text has the file's path, or its name at the end of a string or of another path."""
    name = PurePosixPath(path).name
    return path in text or (name in text and re.search(rf"[\"/]{re.escape(name)}\"", text) is not None)


def users(path: str, texts: Mapping[str, str]) -> set[str]:
    """Returns the files among `texts` that refer to `path` directly."""
    file = PurePosixPath(path)
    if file.name == "conftest.py":
        return {other for other in texts if other.startswith(f"{file.parent}/")}
    found = {other for other, text in texts.items() if _names_file(text, path)}
    if file.suffix == ".py":
        return found | {other for other, text in texts.items() if imports(text, path)}
    # Data is also used by the name of a folder that contains it. Every test would match the two names left out.
    for folder in file.parents[:-1]:
        if not found and str(folder) not in ("tests", "scripts"):
            found = {other for other, text in texts.items() if _names_file(text, str(folder))}
    return found


def tests_that_use(path: str, texts: Mapping[str, str]) -> set[str]:
    """Returns the test files that use `path`, directly or through other files among `texts`."""
    reached = {path}
    pending = [path]
    while pending:
        found = users(pending.pop(), texts) - reached
        reached |= found
        pending += found
    return {file for file in reached if is_test(file) and file in texts}
