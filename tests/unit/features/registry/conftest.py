"""A cache of the test's own, and a pip that asks no index."""

import pytest

from orchestra.images.workspace import open_workspace


@pytest.fixture
def said():
    return []


@pytest.fixture
def place(tmp_path_factory, monkeypatch, said):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path_factory.mktemp("cache")))
    monkeypatch.setenv("PIP_NO_INDEX", "1")
    with open_workspace(said.append) as made:
        yield made
