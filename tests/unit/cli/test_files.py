"""Finding manifests in folders, and reading patches."""

from pathlib import Path

import pytest

from orchestra.base.errors import Reported, UsageError
from orchestra.cli.resources.files import expand_paths, load
from orchestra.cli.verbs.patch import parse_patch


def test_folder_stands_for_its_manifests(tmp_path: Path) -> None:
    for name in ("b.yaml", "A.YAML", "c.Json", "notes.txt"):
        (tmp_path / name).touch()
    (tmp_path / "d.yml").symlink_to("b.yaml")
    (tmp_path / "folder.yaml").mkdir()
    assert [Path(name).name for name in expand_paths([str(tmp_path)])] == [
        "A.YAML",
        "b.yaml",
        "c.Json",
        "d.yml",
    ]


def test_broken_link_in_a_folder_is_refused(tmp_path: Path) -> None:
    (tmp_path / "a.yaml").touch()
    (tmp_path / "b.yaml").symlink_to("gone.yaml")
    with pytest.raises(UsageError, match=r'/b.yaml" is a link to "gone.yaml", which does not exist'):
        list(expand_paths([str(tmp_path)]))


def test_patch_may_be_yaml_or_json() -> None:
    assert parse_patch(b"{data: {day: 2001-01-01, none: null}}", "merge") == {
        "data": {"day": "2001-01-01", "none": None}
    }
    assert parse_patch("data: {a: é}\r\n".encode("utf-16"), "merge") == {"data": {"a": "é"}}
    with pytest.raises(UsageError, match='line 2: not YAML: a text cannot start with "@"'):
        parse_patch(b"data:\n  a: @b\n", "strategic")


def test_partly_read_file_is_refused(tmp_path: Path) -> None:
    good = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\n"
    (tmp_path / "a.yaml").write_text(good + "---\na: b\n" * 500)
    with pytest.raises(Reported) as raised:
        load([str(tmp_path / "a.yaml")])
    assert (
        raised.value.lines[-1]
        == f"error: {tmp_path}/a.yaml was not read to its end: none of its objects is used"
    )
