"""The check for import cycles counts every kind of import statement."""

from pathlib import Path

import pytest

from scripts.testing.import_cycles import main


@pytest.mark.parametrize(
    "back_import",
    [
        "import planted.a",
        "def f():\n    from planted.a import name",
        "from typing import TYPE_CHECKING\nif TYPE_CHECKING:\n    from . import a",
    ],
)
def test_a_planted_cycle_is_found(back_import: str, tmp_path: Path, monkeypatch, capsys):
    package = tmp_path / "planted"
    package.mkdir()
    for name, source in {"__init__": "", "a": "import planted.b", "b": "import planted.c", "c": ""}.items():
        (package / f"{name}.py").write_text(source)
    monkeypatch.syspath_prepend(tmp_path)
    assert main(["planted"]) == 0

    (package / "c.py").write_text(back_import)
    assert main(["planted"]) == 1
    (cycle,) = capsys.readouterr().out.splitlines()
    for importer, imported in ("ab", "bc", "ca"):
        assert f"planted.{importer} -> planted.{imported}" in cycle
