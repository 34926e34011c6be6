"""Which waiting pods a change wakes, and what that costs."""

from itertools import count

from orchestra.control.scheduling.algorithm.unschedulable import SLICE_NS, UnschedulablePods
from tests.unit.control.scheduling.making import HOST, apart, in_zone, shape, spread, zoned


def indexed(number: int):
    return shape("db", apart("db"), labels={"index": str(number)})


def test_pods_that_differ_in_an_unread_label_are_one_group_until_a_rule_reads_it():
    view, cycle = zoned("a1")
    view.place("db-0", "a1", indexed(0))
    waiting = UnschedulablePods(cycle, lambda: 0)
    for number in (1, 2):
        waiting.add(f"db-{number}", (0, number), indexed(number))
    view.release("db-0")
    assert list(waiting.pods_to_retry()) == [("db-1", True)]
    assert waiting.attempt_finished("db-1") == "db-2"

    view.place("db-0", "a1", indexed(0))
    waiting.add("db-3", (0, 3), indexed(3))
    others = {"matchExpressions": [{"key": "index", "operator": "NotIn", "values": ["3"]}]}
    view.place("picky", "a1", shape("picky", apart("", labelSelector=others)))
    view.release("db-0")
    assert cycle.fits(indexed(3))
    assert [key for key, _ in waiting.pods_to_retry()] == ["db-3"]


def test_a_long_pass_is_cut_into_rounds_and_followed_by_a_rest_that_loses_no_change():
    view, cycle = zoned("a1")
    view.place("large", "a1", shape("large", cpu="1000"))
    ticks = count(0, SLICE_NS)
    waiting = UnschedulablePods(cycle, lambda: next(ticks))
    for number in range(9):
        waiting.add(str(number), (0, number), shape("web", cpu=f"{number + 1}m"))
    view.place("other", "a1", shape("other"))
    view.release("other")
    assert (list(waiting.pods_to_retry()), waiting.next_ns()) == ([], 0)
    while waiting.next_ns() is not None:
        assert not list(waiting.pods_to_retry())
    view.release("large")
    assert not list(waiting.pods_to_retry())
    assert waiting.next_ns() > next(ticks)
    woken = []
    while waiting.next_ns() is not None:
        woken += waiting.pods_to_retry()
    assert len(woken) == 9


def test_a_taint_that_wanders_leaves_no_counts_behind():
    names = [f"a{number}" for number in range(9)]
    view, cycle = zoned(*names)
    for name in names:
        tainted = in_zone(name)
        tainted.spec.taints.add(key="k", effect="NoSchedule")
        view.set_node(tainted)
        assert cycle.choose(shape("web", spread("web", HOST, nodeTaintsPolicy="Honor"))).node != name
        view.set_node(in_zone(name))
    assert not view.topology._counters
