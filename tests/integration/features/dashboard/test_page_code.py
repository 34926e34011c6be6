"""The page's code is formatted, linted and typed, and has exactly the libraries that it imports."""

import json
import re
import tomllib

from orchestra.features.dashboard.api.files import PAGE_FOLDER, file_names, load_file
from scripts.dashboard.page import problems
from scripts.generators.page_libraries import FILES
from scripts.installer.programs import ROOT
from tests.needs import needs

needs_tools = needs("page-tools", "node")


@needs_tools
def test_the_checkers_are_content():
    assert problems() == ""


def modules_of(page, *, with_lazy):
    """Returns the modules that an HTML file loads, by its import map."""
    html = (PAGE_FOLDER / page).read_text()
    import_map = json.loads(re.search(r'"importmap">(.*?)</script>', html, re.DOTALL)[1])["imports"]
    imports = r"""^(?:(?:import|export)\b[^;"'()=]*?from|import) ?["']([^"']+)"""
    if with_lazy:
        imports += r"""|await import\("([^"]+)"""
    found, waiting = set(), {PAGE_FOLDER / re.search(r'"module" src="([^"]+)', html)[1]}
    while waiting:
        found.add(module := waiting.pop())
        for name in map("".join, re.findall(imports, module.read_text(), re.MULTILINE)):
            path = module.parent / name if name.startswith(".") else PAGE_FOLDER / import_map[name]
            waiting |= {path.resolve()} - found
    return found


def test_the_fetched_modules_are_those_that_the_page_imports():
    imported = modules_of("index.html", with_lazy=True) | modules_of("terminal.html", with_lazy=True)
    vendor = PAGE_FOLDER / "vendor"
    fetched = set(vendor.rglob("*.*js")) - {vendor / "yaml/browser/dist/util.js"}
    assert {each for each in imported if each.is_relative_to(vendor)} == fetched


def test_the_wheel_takes_every_file_that_is_served_and_each_licence():
    settings = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["setuptools"]
    patterns = settings["package-data"]["orchestra.features.dashboard"]
    licences = {f"vendor/{package}/LICENSE" for package in FILES}
    assert {path for each in patterns for path in PAGE_FOLDER.parent.glob(each)} == {
        PAGE_FOLDER / name for name in file_names() | licences
    }


def test_the_page_is_small():
    sizes = {PAGE_FOLDER / name: len(load_file(name).compressed) for name in file_names()}
    assert sum(sizes[each] for each in modules_of("index.html", with_lazy=False)) < 60_000
    assert sum(sizes.values()) < 650_000


def test_the_modules_of_the_first_view_are_all_preloaded():
    preloaded = re.findall(r'modulepreload" href="([^"]+)"', (PAGE_FOLDER / "index.html").read_text())
    assert {PAGE_FOLDER / each for each in ("main.js", *preloaded)} == modules_of(
        "index.html", with_lazy=False
    )
