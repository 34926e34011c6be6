"""The addresses that a local cluster reserves for its masters."""

import json
from pathlib import Path

import pytest

from orchestra.base.errors import OrchestraError
from orchestra.hosts.local.addresses import api_addresses, free_port, reserve_block, reserve_for_masters


def test_masters_keep_their_addresses(tmp_path: Path) -> None:
    block = reserve_for_masters(tmp_path, 3)
    with pytest.raises(OrchestraError, match="of this cluster's masters"):
        reserve_for_masters(tmp_path, 3)
    block.lock.close()
    again = reserve_for_masters(tmp_path, 3)
    assert again.number == block.number
    with pytest.raises(OrchestraError, match="has a cluster of 3 masters: use --masters=3"):
        reserve_for_masters(tmp_path, 1)
    again.lock.close()


def test_data_directory_needs_the_same_number_of_masters(tmp_path: Path) -> None:
    (tmp_path / "m1").mkdir()
    (tmp_path / "m1" / "identity.json").write_text(json.dumps({}))
    with pytest.raises(OrchestraError, match="has a cluster of 1 master: use --masters=1"):
        reserve_for_masters(tmp_path, 3)
    reserve_for_masters(tmp_path, 1).lock.close()


def test_api_addresses_of_several_masters() -> None:
    block = reserve_block()
    try:
        own = api_addresses(block, 3, 0, exact=False)
        assert list(own) == ["m1", "m2", "m3"]
        assert own["m3"] == f"{block.master_address(3)}:7070"
        port = free_port()
        assert api_addresses(block, 1, port, exact=True) == {"m1": f"127.0.0.1:{port}"}
    finally:
        block.lock.close()
