"""The page's code is formatted, linted and typed, and its libraries are the locked ones."""

import re
import tomllib

from orchestra.api.rest.dashboard.files import PAGE_FOLDER, file_names, load_file
from scripts.dashboard.page import problems, vendored
from scripts.installer.programs import ROOT
from tests.needs import needs

needs_tools = needs("page-tools", "node")


@needs_tools
def test_the_checkers_are_content():
    assert problems() == ""


@needs_tools
def test_the_bundled_libraries_are_what_the_lock_file_gives():
    kept = {path.name: path.read_text(encoding="utf-8") for path in (PAGE_FOLDER / "vendor").iterdir()}
    assert [name for name, text in vendored().items() if kept.pop(name, None) != text] == []
    assert not kept


def test_the_wheel_takes_every_file_that_is_served():
    settings = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["setuptools"]
    patterns = settings["package-data"]["orchestra.api.rest.dashboard"]
    assert {path for each in patterns for path in PAGE_FOLDER.parent.glob(each)} == {
        PAGE_FOLDER / name for name in file_names()
    }


def test_the_page_is_small():
    assert sum(len(load_file(name).compressed) for name in file_names()) < 400_000


def test_the_modules_of_the_first_view_are_all_preloaded():
    needed, waiting = set(), [PAGE_FOLDER / "main.js"]
    while waiting:
        module = waiting.pop()
        imported = {
            (module.parent / each).resolve() for each in re.findall(r'from "(\.[^"]+)"', module.read_text())
        }
        waiting += imported - needed
        needed |= imported
    preloaded = re.findall(r'modulepreload" href="([^"]+)"', (PAGE_FOLDER / "index.html").read_text())
    assert {PAGE_FOLDER / each for each in preloaded} == needed
