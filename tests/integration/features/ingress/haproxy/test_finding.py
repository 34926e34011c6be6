"""Which of a machine's HAProxy programs a node uses."""

from pathlib import Path

from orchestra.features.ingress.hosts.checks import haproxy_version_problems
from orchestra.features.ingress.model import haproxy_program


def add_program(folder: Path, version: str) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "haproxy").write_text(f"#!/bin/sh\necho 'HAProxy version {version}.1 +OPENSSL +PCRE2'\n")
    (folder / "haproxy").chmod(0o755)


def test_the_bundled_one_comes_first_and_an_untested_one_last(tmp_path, monkeypatch):
    def version_and_problems():
        found = haproxy_program.find_haproxy()
        return found.version, [each.cause for each in haproxy_version_problems(found, "a remedy")]

    monkeypatch.setenv("PATH", f"{tmp_path}/first:{tmp_path}/second")
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.setattr(haproxy_program, "SYSTEM_FOLDERS", ())
    monkeypatch.setattr(haproxy_program, "FLEET_FOLDER", str(tmp_path / "opt"))

    add_program(tmp_path / "first", "9.0")
    version, (problem,) = version_and_problems()
    assert version == (9, 0)
    assert "first/haproxy is HAProxy 9.0, with which Orchestra has not been tested" in problem
    add_program(tmp_path / "second", "3.4")
    assert version_and_problems() == ((3, 4), [])
    add_program(tmp_path / "opt/haproxy/bin", "3.0")
    assert version_and_problems() == ((3, 0), [])
