"""What pip installs on Windows becomes fit for Linux."""

import runpy

import pytest

from orchestra.features.registry.building.packages import _replace_launchers
from tests.unit.features.registry.sources import folder


def test_an_entry_point_becomes_a_script(tmp_path):
    points = "[console_scripts]\nsay.it = os:getcwd.__call__ [extra]\n"
    folder(tmp_path, {"a-1.dist-info/entry_points.txt": points, "bin/say.it.exe": "MZ", "bin/data.exe": "MZ"})
    _replace_launchers(tmp_path)
    assert sorted(each.name for each in tmp_path.glob("bin/*")) == ["data.exe", "say.it"]
    assert (tmp_path / "bin/say.it").read_bytes().startswith(b"#!/usr/bin/env python3\n")
    with pytest.raises(SystemExit, match=r"^/"):
        runpy.run_path(str(tmp_path / "bin/say.it"), run_name="__main__")
