"""What a master answers to Hello before and after its store is open."""

from pathlib import Path

import pytest

from orchestra.base.errors import Unavailable
from orchestra.master.membership.bootstrap import has_run
from orchestra.master.membership.hello import HelloResponder
from orchestra.store.replication.storage.bootstrap import several_members
from tests.unit.store.replication.members import open_member

_CLUSTER = {"m1": ["127.0.0.1:1"], "m2": ["127.0.0.1:2"], "m3": ["127.0.0.1:3"]}


async def test_a_master_that_opens_its_store_gives_no_empty_answer(tmp_path: Path) -> None:
    """Else a master that lost its disk would start with its old id when all masters start at once."""
    data_dir = tmp_path / "m2"
    assert not has_run(data_dir)
    new = HelloResponder(is_new=True)
    assert not new.hello().cluster
    async with await open_member(data_dir, "m2", bootstrap=several_members(_CLUSTER, "m2")) as member:
        new.member = member
        assert new.hello().cluster == member.cluster_id
    assert has_run(data_dir)
    opening = HelloResponder(is_new=False)
    with pytest.raises(Unavailable):
        opening.hello()
