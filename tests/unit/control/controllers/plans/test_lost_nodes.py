"""The set of lost nodes, also against a sorted list."""

from hypothesis import given
from hypothesis import strategies as st

from orchestra.control.controllers.plans.lost_nodes import LostNodes

NAMES = st.sampled_from("abcdef")
STEPS = st.lists(st.tuples(st.sampled_from(("lost", "not_lost")), NAMES, st.integers(0, 5)), max_size=40)


def test_the_oldest_loss_is_evicted_first() -> None:
    lost_nodes = LostNodes()
    for name, at_ns in (("b", 1), ("a", 2), ("c", 0)):
        lost_nodes.add(name, at_ns)
    assert {name: lost_nodes.eviction_at_ns(name, 100, 10) for name in lost_nodes.names()} == {
        "c": 110,
        "b": 120,
        "a": 130,
    }
    lost_nodes.discard("c")
    assert lost_nodes.eviction_at_ns("c", 100, 10) is None
    assert lost_nodes.eviction_at_ns("b", 100, 10) == 110


def test_an_awaited_node_is_due_once() -> None:
    lost_nodes = LostNodes()
    lost_nodes.add("a", 1)
    lost_nodes.expect("a", 7)
    lost_nodes.expect("b", 5)
    assert not len(lost_nodes)
    assert lost_nodes.due(4) == []
    assert lost_nodes.due(7) == ["b", "a"]
    assert lost_nodes.due(9) == []


@given(STEPS)
def test_the_set_equals_a_sorted_list(steps: list[tuple[str, str, int]]) -> None:
    lost_nodes, plain = LostNodes(), dict[str, int]()
    for what, name, at_ns in steps:
        if what == "lost":
            lost_nodes.add(name, at_ns)
            plain[name] = at_ns
        else:
            lost_nodes.discard(name)
            plain.pop(name, None)
        ordered = sorted(plain, key=lambda name: (plain[name], name))
        assert (len(lost_nodes), lost_nodes.names()) == (len(plain), ordered)
        for position, lost in enumerate(ordered):
            assert lost_nodes.eviction_at_ns(lost, 100, 10) == 100 + 10 * (position + 1)
