import errno
import os
from pathlib import Path

import pytest

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.cli.config import ConnectionSettings, resolve_settings, with_context
from orchestra.client.context_writing import save_config
from orchestra.client.contexts import Config, Context, load_config

TEXT = """
current-context: home
contexts:
  home: {server: 10.0.0.5:7070, namespace: web}
  far: {server: far.example:7070}
"""


@pytest.fixture
def environment(tmp_path: Path) -> dict[str, str]:
    (tmp_path / "config.yaml").write_text(TEXT)
    return {"ORCHESTRA_CONFIG": str(tmp_path / "config.yaml")}


@pytest.mark.parametrize(
    ("flags", "more", "expected"),
    [
        ({}, {}, ConnectionSettings("10.0.0.5:7070", "web")),
        ({"context": "far"}, {}, ConnectionSettings("far.example:7070", "default")),
        ({"namespace": "shop"}, {}, ConnectionSettings("10.0.0.5:7070", "shop", True)),
        ({}, {"ORCHESTRA_SERVER": "env:1"}, ConnectionSettings("env:1", "web")),
        (
            {"context": "far"},
            {"ORCHESTRA_SERVER": "env:1"},
            ConnectionSettings("far.example:7070", "default"),
        ),
        ({"server": "flag:1"}, {"ORCHESTRA_SERVER": "env:1"}, ConnectionSettings("flag:1", "web")),
    ],
)
def test_precedence_of_flags_environment_and_file(
    environment: dict[str, str], flags: dict[str, str], more: dict[str, str], expected: ConnectionSettings
) -> None:
    assert resolve_settings(**flags, environment={**environment, **more}) == expected


def test_defaults_without_a_file(tmp_path: Path) -> None:
    environment = {"ORCHESTRA_CONFIG": str(tmp_path / "none.yaml")}
    assert resolve_settings(environment=environment) == ConnectionSettings(
        "127.0.0.1:7070", "default", is_server_configured=False
    )


def test_unknown_context_is_refused_with_the_known_ones(environment: dict[str, str]) -> None:
    with pytest.raises(UsageError, match=r'context "away" does not exist in .*\(it has: home, far\)'):
        resolve_settings(context="away", environment=environment)


@pytest.mark.parametrize("text", ["[]", "contexts: 3", "contexts: {a: 3}", "a: [", "\x00"])
def test_broken_configuration_is_reported_in_one_line(tmp_path: Path, text: str) -> None:
    path = tmp_path / "config.yaml"
    path.write_text(text)
    with pytest.raises(OrchestraError) as raised:
        load_config({"ORCHESTRA_CONFIG": str(path)})
    assert str(path) in str(raised.value)
    assert "\n" not in str(raised.value)


def test_saving_and_loading_is_the_same(tmp_path: Path) -> None:
    config = Config(str(tmp_path / "deep" / "config.yaml"), "a", {"a": Context("h:1", "n")})
    config = with_context(config, "b", "h:2", None)
    config = with_context(config, "a", None, "other")
    save_config(config)
    assert load_config({"ORCHESTRA_CONFIG": config.path}) == config
    assert [path.name for path in Path(config.path).parent.iterdir()] == ["config.yaml"]


def test_linked_configuration_keeps_its_link_and_mode(tmp_path: Path) -> None:
    """Some people keep their configuration files in one place, with links to them."""
    (tmp_path / "kept").touch(mode=0o640)
    (tmp_path / "link").symlink_to("kept")
    save_config(Config(str(tmp_path / "link"), "a", {"a": Context("h:1")}))
    assert (tmp_path / "link").is_symlink()
    assert load_config({"ORCHESTRA_CONFIG": str(tmp_path / "kept")}).current == "a"
    assert (tmp_path / "kept").stat().st_mode & 0o777 == 0o640
    assert sorted(path.name for path in tmp_path.iterdir()) == ["kept", "link"]


def test_special_file_is_not_replaced_by_the_configuration(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe")
    with pytest.raises(OrchestraError, match="is a pipe, not a file, and is not overwritten"):
        save_config(Config(str(tmp_path / "pipe")))
    assert (tmp_path / "pipe").is_fifo()


def test_configuration_in_a_read_only_folder_is_overwritten(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The file may be a mount of its own in a container."""
    (tmp_path / "file").touch()

    def busy(old: object, new: object) -> None:
        raise OSError(errno.EBUSY, "Device or resource busy")

    monkeypatch.setattr(os, "replace", busy)
    save_config(Config(str(tmp_path / "file"), "a", {"a": Context("h:1")}))
    assert load_config({"ORCHESTRA_CONFIG": str(tmp_path / "file")}).current == "a"
    assert [path.name for path in tmp_path.iterdir()] == ["file"]
