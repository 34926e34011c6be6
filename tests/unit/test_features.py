"""Each feature has a place in the order of features, a page of the manual, tests, and a line in the map."""

import ast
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
    assert sorted(package for layer in ordered_packages() for package in layer) == sorted(PACKAGES)


def test_the_architecture_page_lists_the_features_in_that_order():
    page = (ROOT / "docs/development/architecture.md").read_text()
    features = page.partition("\n  features/")[2].partition("\nagents/")[0]
    listed = [line.split()[0] for line in features.splitlines()[1:]]
    assert listed == [layer[0].rpartition(".")[2] for layer in ordered_packages()]


@pytest.mark.parametrize("package", sorted(PACKAGES))
def test_a_feature_names_its_page_and_has_tests(package):
    folder = PACKAGES[package]
    assert "docs/" in ast.get_docstring(ast.parse((folder / "__init__.py").read_text()))
    assert any((ROOT / "tests").glob(f"*/features/{folder.name}/**/test_*.py"))
