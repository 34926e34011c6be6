"""Each feature has a place in the order of features, a page of the manual, tests, and a line in the map."""

import ast
import re
import tomllib
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
PACKAGES = {
    f"{folder.parents[1].name}.features.{folder.name}": folder
    for parent in ("orchestra", "agents/orchestra_agent")
    for folder in (file.parent for file in (ROOT / parent).glob("features/*/__init__.py"))
}


def ordered_packages() -> list[list[str]]:
    contracts = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["importlinter"]["contracts"]
    (order,) = (each for each in contracts if each["name"] == "A feature uses only the features below it")
    return [layer.split(" : ") for layer in order["layers"]]


def test_the_order_has_every_feature():
    ordered = {package for layer in ordered_packages() for package in layer}
    assert ordered == set(PACKAGES), "update the order of features in pyproject.toml"


def test_the_architecture_page_lists_the_features_in_that_order():
    page = (ROOT / "docs/development/architecture.md").read_text()
    features = page.partition("\n  features/")[2].partition("\nagents/")[0]
    listed = [line.split()[0] for line in features.splitlines()[1:]]
    ordered = [layer[0].rpartition(".")[2] for layer in ordered_packages()]
    assert set(listed) == set(ordered), "update the map in docs/development/architecture.md"
    assert listed == ordered, "the map must have the order of pyproject.toml"


@pytest.mark.parametrize("package", sorted(PACKAGES))
def test_a_feature_names_its_page_and_has_tests(package):
    folder = PACKAGES[package]
    description = ast.get_docstring(ast.parse((folder / "__init__.py").read_text())) or ""
    pages = re.findall(r"docs/[\w/-]+\.md", description)
    assert pages, "name the page of the manual in __init__.py"
    assert [page for page in pages if not (ROOT / page).exists()] == []
    tests = list((ROOT / "tests").glob(f"*/features/{folder.name}/**/test_*.py"))
    assert tests, f"add tests in tests/unit/features/{folder.name}"
