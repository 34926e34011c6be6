"""Which term counts as the first after all masters were stopped in good order."""

from types import SimpleNamespace

from orchestra.master.planned_stop import PlannedStop


async def test_only_the_first_term_after_a_stop_counts_and_none_after_another_leader(tmp_path):
    def started():
        return PlannedStop(tmp_path, "m1", SimpleNamespace(leader=SimpleNamespace(name="m2")))

    started().record()
    first = started()
    assert [first.consume(), first.consume(), started().consume()] == [True, False, False]
    first.record()
    second = started()
    await second.watch()
    assert not second.consume()
