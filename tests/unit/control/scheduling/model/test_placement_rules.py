"""Affinity, anti-affinity and spread in the cycle, and its sets and counts against ones that are made afresh."""

from collections import Counter
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestra.control.scheduling.algorithm import resource_fit
from orchestra.control.scheduling.algorithm.cycle import SchedulingCycle
from orchestra.control.scheduling.algorithm.fit_check import why_unplaced
from orchestra.control.scheduling.model import node_sets, nodes, topology_counts
from orchestra.control.scheduling.model.cluster_view import ClusterView
from orchestra.pb import core
from tests.unit.control.scheduling.making import (
    HOST,
    ZONE,
    apart,
    in_zone,
    labelled,
    near,
    shape,
    spread,
    zoned,
)

NODES = ("a1", "a2", "b1", "x1")
SOFT = {"whenUnsatisfiable": "ScheduleAnyway"}
IN_A = core.PodSpec(nodeSelector={ZONE: "a"})
WEB, DB = shape("web"), shape("db")


def with_pods(placed):
    view, cycle = zoned(*NODES)
    view.set_namespace("other", {"team": "x"})
    for number, (name, each) in enumerate(placed):
        view.place(str(number), name, each)
    return cycle


@pytest.mark.parametrize(
    ("wanting", "placed", "fitting"),
    [
        (shape("web", near("db")), [("a1", DB)], "a1"),
        (shape("web", near("db", ZONE)), [("a1", DB)], "a1 a2"),
        (shape("web", near("db", ZONE)), [("x1", DB)], ""),
        (shape("web", near("web", ZONE)), [], "a1 a2 b1"),
        (shape("web", near("web", ZONE)), [("b1", WEB)], "b1"),
        (shape("web", near("db"), near("log")), [("a1", DB), ("a1", shape("log"))], ""),
        (shape("web", near("db")), [("a1", shape("db", namespace="other"))], ""),
        (shape("web", near("db", namespaces=["other"])), [("a1", shape("db", namespace="other")), ("b1", DB)], "a1"),
        (shape("web", near("db", namespaceSelector={})), [("a1", shape("db", namespace="other")), ("b1", DB)], "a1 b1"),
        (shape("web", near("db", namespaceSelector={"matchLabels": {"team": "x"}})),
         [("a1", shape("db", namespace="other")), ("b1", DB)], "a1"),
        (shape("web", apart("db", ZONE)), [("a1", DB), ("x1", DB)], "b1 x1"),
        (shape("web", apart("db", labelSelector=None)), [("a1", DB)], "a1 a2 b1 x1"),
        (shape("web", apart("db", labelSelector={})), [("a1", DB)], "a2 b1 x1"),
        (shape("web", apart("db")), [("a1", replace(DB, is_terminating=True))], "a2 b1 x1"),
        (WEB, [("a1", shape("db", apart("web", ZONE)))], "b1 x1"),
        (WEB, [("a1", shape("db", apart("web"), namespace="other"))], "a1 a2 b1 x1"),
        (shape("web", spread("web")), [], "a1 a2 b1"),
        (shape("web", spread("web")), [("a1", WEB)], "b1"),
        (shape("web", spread("web", maxSkew=2)), [("a1", WEB)], "a1 a2 b1"),
        (shape("log", spread("web")), [("a1", WEB)], "a1 a2 b1"),
        (shape("web", spread("web")), [("a1", replace(WEB, is_terminating=True))], "a1 a2 b1"),
        (shape("web", spread("web")), [("a1", WEB), ("b1", WEB)], "a1 a2 b1"),
        (shape("web", spread("web", minDomains=3)), [("a1", WEB), ("b1", WEB)], ""),
        (shape("web", spread("web"), IN_A), [("a1", WEB)], "a1 a2"),
        (shape("web", spread("web", nodeAffinityPolicy="Ignore"), IN_A), [("a1", WEB)], ""),
        (shape("web", spread("web"), spread("web", HOST)), [("a1", WEB), ("b1", WEB)], "a2"),
        (shape("web", spread("web", labelSelector={})), [("a1", WEB)], "a1 a2 b1"),
        (shape("web", spread("web", matchLabelKeys=["v"]), labels={"v": "2"}),
         [("a1", shape("web", labels={"v": "1"})), ("b1", shape("web", labels={"v": "2"}))], "a1 a2"),
    ],
)  # fmt: skip
def test_the_nodes_that_fit(wanting, placed, fitting):
    cycle = with_pods(placed)
    assert sorted(cycle.scores(wanting)) == fitting.split()
    assert [
        name for name in NODES if not cycle.rejection_reason(wanting, cycle.view.nodes[name])
    ] == fitting.split()


@pytest.mark.parametrize(
    ("wanting", "placed", "best"),
    [
        (shape("web", near("db", HOST, 1)), [("a1", DB)], "a1"),
        (shape("web", near("db", HOST, 1), near("log", HOST, 9)), [("a1", DB), ("b1", shape("log"))], "b1"),
        (shape("web", apart("db", ZONE, 1)), [("a1", DB), ("b1", DB)], "x1"),
        (WEB, [("b1", shape("db", near("web", HOST, 5)))], "b1"),
        (WEB, [("b1", shape("db", near("web")))], "b1"),
        (shape("web", spread("web", **SOFT)), [("a1", WEB), ("b1", DB)], "b1"),
        (
            shape("web", owner="set"),
            [("a1", shape("web", owner="set")), ("x1", shape("web", owner="set"))],
            "b1",
        ),
        (shape("web", near("web", HOST, 1), owner="set"), [("a1", shape("web", owner="set"))] * 3, "a1"),
    ],
)
def test_the_best_nodes(wanting, placed, best):
    assert [each.name for each in with_pods(placed).best_nodes(wanting)] == best.split()


def test_a_tainted_zone_counts_unless_taints_are_honored():
    cycle = with_pods([("a1", WEB)])
    cycle.view.set_node(in_zone("b1", taints=(("k", "", "NoSchedule"),)))
    assert cycle.choose(shape("web", spread("web"))).message == (
        "0/4 nodes are available: 1 node(s) didn't match pod topology spread constraints (missing required "
        "label), 1 node(s) had untolerated taint {k: }, 2 node(s) didn't match pod topology spread constraints."
    )
    assert cycle.choose(shape("web", spread("web", nodeTaintsPolicy="Honor"))).node == "a2"


def test_an_invalid_selector_is_named():
    wrong = {"matchExpressions": [{"key": "app", "operator": "In", "values": ["a b"]}]}
    faulty = shape("web", spread("web", labelSelector=wrong, **SOFT))
    assert 'invalid selector (label "app": value "a b"' in with_pods([]).choose(faulty).message
    assert with_pods([("a1", faulty)]).choose(WEB).node


def test_an_obstacle_names_the_pods_in_the_way():
    cycle = with_pods([("a1", DB), ("b1", DB), ("a2", WEB)])
    (obstacle,) = cycle.violations(shape("web", apart("db", ZONE)), cycle.view.nodes["a2"])
    assert (obstacle.exclusion.key, obstacle.domain, obstacle.count, obstacle.pods) == (ZONE, "a", 1, ("0",))


def test_equal_nodes_are_chosen_evenly():
    _, cycle = zoned(*NODES)
    assert min(Counter(cycle.choose(WEB).node for _ in range(400))[name] for name in NODES) > 90


SHAPES = [
    shape("web", owner="web", cpu="1"),
    shape("web", apart("web"), cpu="2"),
    shape("db", near("web", ZONE), apart("db", HOST, 10), owner="db"),
    shape("db", apart("web", namespaceSelector={"matchLabels": {"team": "x"}}), namespace="other"),
    shape("web", spread("web"), spread("web", HOST, **SOFT), cpu="500m"),
    shape("web", spread("web", HOST, nodeTaintsPolicy="Honor", minDomains=3), IN_A),
    shape("log", near("db", HOST, 20), memory="3Gi"),
]
SOME_NODE = st.sampled_from(NODES)
STEPS = st.one_of(
    st.tuples(st.just("place"), st.sampled_from(SHAPES)),
    st.tuples(st.just("place"), st.sampled_from(SHAPES)),
    st.tuples(st.sampled_from(["release", "end"]), st.integers(0, 20)),
    st.tuples(st.sampled_from(["remove", "plain", "taint", "rezone"]), SOME_NODE),
    st.tuples(st.just("team"), st.sampled_from("xy")),
)


def changed_node(what, name):
    made = in_zone(name, taints=(("k", "", "NoSchedule"),) * (what == "taint"))
    if what == "rezone":
        made.metadata.labels[ZONE] = "b"
    return made


@pytest.mark.parametrize("kept", [3, 1000])
def test_what_the_cycle_keeps_gives_the_answers_of_a_new_one(kept, monkeypatch):
    limits = (
        (topology_counts, "COUNTERS_KEPT"),
        (nodes, "PARTITIONS_KEPT"),
        (resource_fit, "SIZES_KEPT"),
        (node_sets, "CHANGES_KEPT"),
    )
    for module, limit in limits:
        monkeypatch.setattr(module, limit, kept)

    @given(st.lists(STEPS, min_size=8, max_size=25))
    def check(steps):
        view, cycle = zoned(*NODES)
        present, placed, labels = {name: in_zone(name) for name in NODES}, {}, {}
        for number, (what, value) in enumerate(steps):
            if what == "place":
                fresh = ClusterView()
                fresh.set_namespace("default", labels)
                for each in present.values():
                    fresh.set_node(each)
                for uid, where in placed.items():
                    fresh.place(uid, *where)
                scores, decision = SchedulingCycle(fresh).scores(value), cycle.choose(value)
                assert cycle.scores(value) == scores
                sums = {name: sum(each.values()) for name, each in scores.items()}
                best = {name for name, total in sums.items() if total == max(sums.values())}
                assert {each.name for each in cycle.best_nodes(value)} == best
                assert decision.node in best if best else decision == SchedulingCycle(fresh).choose(value)
                if decision.node:
                    placed[str(number)] = decision.node, value
                    view.place(str(number), decision.node, value)
            elif what == "team":
                labels = {"team": value}
                view.set_namespace("default", labels)
            elif what == "remove":
                present.pop(value, None)
                view.remove_node(value)
            elif isinstance(value, str):
                present[value] = changed_node(what, value)
                view.set_node(present[value])
            elif placed:
                uid = list(placed)[value % len(placed)]
                name, each = placed.pop(uid)
                view.release(uid)
                if what == "end":
                    placed[uid] = name, replace(each, is_terminating=True)
                    view.place(uid, *placed[uid])

    check()


def test_pods_that_move_together_may_need_each_other_in_any_order():
    _, cycle = zoned("a1")
    web, db = labelled("web", near("db")), labelled("db")
    web.metadata.uid, db.metadata.uid = "web", "db"
    assert why_unplaced([web, db], in_zone("a1"), [], cluster=cycle) == ""
    assert "pod affinity" in why_unplaced([web], in_zone("a1"), [], cluster=cycle)


def test_only_the_counters_of_deleted_workloads_are_dropped():
    view = with_pods([("a1", replace(WEB, owner="goes")), ("b1", replace(WEB, owner="stays"))]).view

    def counter(owner):
        return view.topology.counter(topology_counts.PodQuery(owner=owner), ZONE)

    before = {owner: counter(owner) for owner in ("goes", "stays")}
    view.release("0")
    view.topology.drop_empty_counters()
    assert list(view.topology._counters.values()) == [before["stays"]]
    view.place("again", "a2", replace(WEB, owner="goes"))
    assert counter("goes").counts == {"a": 1}
