"""A secret's or config's file is mounted itself, unless that would keep its service from other machines."""

import pytest

from orchestra.features.compose.conversion.files import set_data
from orchestra.pb import core
from tests.unit.features.compose.conversion.converting import NODES, run, service

FILES = {"key": b"old"}
SECRET = "secrets: {key: {file: key}}"
ITSELF = "host /home/ann/shop/key"


@pytest.mark.parametrize(
    ("keys", "facts", "mounted"),
    [
        ("", {"nodes": NODES[:1], "local_nodes": ["n1"]}, ITSELF),
        ("volumes: ['./data:/data'],", {"local_nodes": ["n1"]}, ITSELF),
        ("x-orchestra: {node: n1},", {"local_nodes": ["n1"]}, ITSELF),
        ("x-orchestra: {node: n2},", {"local_nodes": ["n1"]}, "secret"),
        ("", {"local_nodes": ["n1"]}, "secret"),
        ("", {"nodes": NODES[:1]}, "secret"),
    ],
)
def test_the_file_is_mounted_if_its_service_runs_only_here(keys: str, facts: dict, mounted: str) -> None:
    result = run(service(f"{keys} secrets: [key]", SECRET), files=FILES, **facts)
    assert result.mounts("app")["/run/secrets/key"] == mounted
    if mounted == ITSELF:
        assert (result.nodes("app"), result.all("Secret")) == (["n1"], {})


def test_a_deployed_copy_stays_one() -> None:
    text = service("secrets: [key]", SECRET)
    first = run(text, files=FILES)
    second = run(text, files=FILES, after=first, nodes=NODES[:1], local_nodes=["n1"])
    assert second.workload("app") == first.workload("app")


def test_a_renewed_copy_is_recognized_by_its_content() -> None:
    text = service("configs: [key]", "configs: {key: {file: key}}")
    first = run(text, files=FILES)
    [copy] = (obj for obj in first.stored if isinstance(obj, core.ConfigMap))
    set_data(copy, {"key": b"new"})
    assert run(text, files={"key": b"new"}, after=first).workload("app") == first.workload("app")
    assert copy.metadata.name not in run(text, files=FILES, after=first).all("ConfigMap")
