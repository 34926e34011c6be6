"""The explanation of scheduling: its reasons, its advice, and its event."""

import asyncio
from dataclasses import replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from orchestra.features.diagnosis.commands.explanations.printing import answer_text, short_lines
from orchestra.features.diagnosis.control.advice import search
from orchestra.features.diagnosis.control.advice.changes import commands_of
from orchestra.features.diagnosis.control.advice.explanation import advise, examine
from orchestra.features.diagnosis.control.advice.model import ClusterSnapshot, SimulatedCluster
from orchestra.features.diagnosis.control.advice.simulation import simulate
from orchestra.features.diagnosis.control.advice.subject import SchedulingSubject, draft_uid
from orchestra.features.diagnosis.control.placement.query import SchedulingResult
from orchestra.objects.kinds import EVENT
from orchestra.pb import apps, core
from orchestra.pb.metrics_v1_pb2 import Usage
from tests.unit.control.scheduling.algorithm.test_cycle import node, pod
from tests.unit.control.scheduling.test_scheduler import add_node, add_pod, bound, refused, scheduling

MIB = 1 << 20


def on(where, name, **requests):
    made = pod(name, **requests)
    made.metadata.namespace, made.spec.nodeName = "default", where
    return made


def deployment(*pods):
    source = apps.Deployment(metadata={"namespace": "default", "name": "web"})
    source.spec.template.spec.CopyFrom(pods[-1].spec)
    placed, waiting = ([each for each in pods if bool(each.spec.nodeName) is has] for has in (True, False))
    return SchedulingSubject(source, placed, waiting, unavailable=1, rolls=True)


def answered(subject, nodes, others=(), usages=None):
    model = SimulatedCluster(ClusterSnapshot(nodes, [*others, *subject.placed, *subject.waiting]))
    answer = examine(model, subject)
    if answer.is_stuck:
        advise(model, answer, usages or {})
    return SchedulingResult(subject.source, answer, ())


def advice_of(result):
    return [[change.text for change in each.changes] for each in result.answer.advice]


def crowded(usage):
    subject = deployment(on("pi1", "web-1", memory="512Mi"), on("", "web-2", memory="512Mi"))
    nodes = [node("pi1", memory="600Mi"), node("pi2", memory="1Gi")]
    return answered(subject, nodes, [on("pi2", "db", memory="632Mi")], usage)


def test_a_shortage_stands_beside_the_peak():
    result = crowded({"web-1": Usage(memory_bytes=40 * MIB, memory_peak_bytes=90 * MIB)})
    assert short_lines(result, "default") == [
        "pod/web-2 gets no node: pi2 lacks 120Mi of memory (392Mi of 1Gi free); the pod asks 512Mi, "
        "and its running replica has used at most 90Mi.",
        "  Lower the memory request from 512Mi to 392Mi. Then every pod has a node, also during the rollout.",
        "    orchestra set resources deployment/web --requests=memory=392Mi",
        "  See: orchestra why deployment/web",
    ]


def test_the_present_use_is_not_called_a_peak():
    assert "its running replica uses 40Mi now" in answer_text(
        crowded({"web-1": Usage(memory_bytes=40 * MIB)}), "", ()
    )


def test_no_request_is_lowered_below_the_peak_but_an_idle_neighbours_may_be():
    usages = {"web-1": Usage(memory_peak_bytes=400 * MIB), "db": Usage(memory_peak_bytes=100 * MIB)}
    assert advice_of(crowded(usages)) == [
        ["lower the memory request of the pod db on pi2, which has used at most 100Mi, from 632Mi to 512Mi"],
        ["add a node like pi2"],
        ["scale to 1 replica"],
    ]


def test_a_wrong_unit_is_corrected():
    result = answered(deployment(on("", "web", cpu="500")), [node("pi1", cpu="4")])
    assert advice_of(result) == [["correct the unit of the cpu request from 500 to 500m"]]
    assert "    orchestra set resources deployment/web --requests=cpu=500m" in short_lines(result, "default")


def test_a_wrong_unit_is_corrected_in_the_limit_from_which_the_request_comes():
    wanting = on("", "web", memory="512Gi")
    wanting.spec.containers[0].resources.limits["memory"].string = "512Gi"
    subject = deployment(wanting)
    subject.source.spec.template.spec.containers[0].resources.ClearField("requests")
    lines = short_lines(answered(subject, [node("pi1", memory="4Gi")]), "default")
    assert "    orchestra set resources deployment/web --limits=memory=512Mi" in lines


def test_a_new_node_is_for_the_corrected_request():
    result = answered(
        deployment(on("", "web", cpu="500")), [node("pi1", cpu="4")], [on("pi1", "db", cpu="4")]
    )
    assert advice_of(result) == [
        ["correct the unit of the cpu request from 500 to 500m", "add a node like pi1"]
    ]


@pytest.mark.parametrize(("cpu", "is_advised"), [("48", True), ("50k", False)])
def test_only_a_node_that_could_exist_is_advised(cpu, is_advised):
    result = answered(deployment(on("", "web", cpu=cpu)), [node("pi1", cpu="4")])
    assert ("add a node" in str(advice_of(result))) is is_advised


def test_scaling_down_is_no_remedy_for_a_refused_pod():
    draft = on("", "web-2")
    draft.metadata.uid = draft_uid("web-2")
    subject = replace(deployment(on("pi1", "web-1"), draft), refusal='serviceaccount "web" not found')
    assert advice_of(answered(subject, [node("pi1")])) == []


def test_a_node_with_several_reasons_shows_all_and_needs_all_changes():
    wanting = on("", "web", cpu="2")
    wanting.spec.nodeSelector["disk"] = "ssd"
    wanting.spec.containers[0].ports.add(hostPort=80)
    holder = on("a", "proxy")
    holder.metadata.namespace = "edge"
    holder.spec.containers[0].ports.add(hostPort=80)
    taints = ("x", "", "NoSchedule"), ("y", "1", "NoExecute"), ("z", "", "PreferNoSchedule")
    result = answered(
        deployment(wanting), [node("a", cpu="1500m", taints=taints, unschedulable=True)], [holder]
    )
    assert [each.text for each in result.answer.nodes[0].reasons] == [
        "is cordoned",
        "has the taint x:NoSchedule",
        "has the taint y=1:NoExecute",
        "has no label disk, and the pod wants disk=ssd",
        "has its port 80/TCP taken by edge/proxy",
        "lacks 500m of cpu (1500m of 1500m free)",
    ]
    assert max(map(len, advice_of(result))) == 6


def test_the_platform_is_neither_relabelled_nor_ignored():
    wanting = on("", "web")
    wanting.spec.nodeSelector["kubernetes.io/arch"] = "amd64"
    assert advice_of(answered(deployment(wanting), [node("a", labels={"kubernetes.io/arch": "arm64"})])) == []


def test_waiting_is_the_advice_while_a_pod_ends():
    ending = on("a", "old", cpu="4")
    ending.metadata.deletionTimestamp.seconds = 1
    assert advice_of(answered(deployment(on("", "web", cpu="1")), [node("a")], [ending]))[0] == [
        "wait for the end of old on a"
    ]


@pytest.mark.parametrize(
    ("priority", "policy", "said"),
    [
        (9, "", "That takes the preemption of low on a."),
        (9, "Never", "could preempt low on a, but its preemptionPolicy is Never"),
        (5, "", "Above 5 it could evict low from a."),
    ],
)
def test_preemption(priority, policy, said):
    low, high = on("a", "low", cpu="4"), on("", "web", cpu="1")
    low.spec.priority, high.spec.priority, high.spec.preemptionPolicy = 5, priority, policy
    assert said in answer_text(answered(deployment(high), [node("a")], [low]), "", ())


def test_a_manifest_gets_no_command_that_changes_the_workload():
    subject = replace(deployment(on("", "web", cpu="5")), file="web.yaml")
    changes = answered(subject, [node("a")]).answer.advice[0].changes
    assert commands_of(subject, changes, "default") == ([], "in web.yaml")


def test_many_nodes_are_grouped_and_the_search_is_bounded(monkeypatch):
    monkeypatch.setattr(search, "WORK_MAX", 1000)
    nodes = [node(f"n{n}", memory=f"{1000 + n}Mi") for n in range(300)]
    nodes += [node(f"t{n}", taints=((f"team-{n}", "", "NoSchedule"),)) for n in range(100)]
    text = answer_text(answered(deployment(on("", "web", memory="2Gi")), nodes), "", ())
    assert "n299 and 299 like it" in text
    assert "and 89 other nodes" in text
    assert "limit of work" in text
    assert len(text.splitlines()) < 35


@settings(max_examples=40)
@given(
    st.lists(
        st.tuples(st.integers(1, 4), st.booleans(), st.booleans(), st.booleans()), min_size=1, max_size=4
    ),
    st.integers(1, 5),
    st.integers(1, 5),
    st.booleans(),
)
def test_trials_leave_no_trace_and_each_advice_holds_on_a_new_model(kinds, replicas, cpu, keeps_apart):
    nodes = [
        node(
            f"n{n}",
            cpu=str(cores),
            labels={"kubernetes.io/hostname": f"n{n}"} | ({"disk": "ssd"} if has_disk else {}),
            taints=(("t", "", "NoSchedule"),) * is_tainted,
            unschedulable=is_cordoned,
        )
        for n, (cores, has_disk, is_tainted, is_cordoned) in enumerate(kinds)
    ]
    pods = [on("", f"web-{n}", cpu=str(cpu)) for n in range(replicas)]
    for each in pods:
        each.metadata.labels["app"], each.spec.nodeSelector["disk"] = "web", "ssd"
        if keeps_apart:
            each.spec.affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution.add(
                topologyKey="kubernetes.io/hostname", labelSelector={"matchLabels": {"app": "web"}}
            )
    subject, model = deployment(*pods), SimulatedCluster(ClusterSnapshot(nodes, pods))
    answer = examine(model, subject)
    if answer.is_stuck:
        advise(model, answer, {})
        assert answer.advice
        assert all(each.reasons for each in answer.nodes)
    again = examine(model, subject)
    assert (again.nodes, again.outcome.placed) == (answer.nodes, answer.outcome.placed)
    for advice in answer.advice:
        fresh, changed = SimulatedCluster(ClusterSnapshot(nodes, pods)), subject
        for change in advice.changes:
            if change.edit_cluster:
                change.edit_cluster(fresh)
            if change.edit_subject:
                changed = change.edit_subject(changed)
            if change.edit:
                changed = changed.edited([change.edit])
        assert simulate(fresh, changed).placed == advice.outcome.placed


async def test_a_waiting_pod_gets_one_event_and_a_passing_wait_gets_none():
    async with scheduling() as (objects, _):
        await add_node(objects, "a", cpu="100m")
        await add_pod(objects, "passing")
        await add_pod(objects, "large", cpu="2")
        await refused(objects, "passing")
        await add_node(objects, "b")
        await bound(objects, "passing")
        await asyncio.sleep(3000)
        events = [
            each for each in (await objects.list(EVENT, "default")).items if each.reason == "NearestNode"
        ]
        text = (
            "b lacks 1600m of cpu (400m of 1 free); the pod asks 2. See: orchestra why pod/large -n default"
        )
        assert [(each.message, each.count) for each in events] == [(text, 1)]


async def test_the_event_tells_no_value_of_a_nodes_label():
    async with scheduling() as (objects, _):
        await add_node(objects, "a")
        probing = core.Pod(metadata={"name": "probing"})
        probing.spec.containers.add(name="c", command=["true"])
        probing.spec.nodeSelector["kubernetes.io/hostname"] = "guess"
        await objects.create(probing)
        await asyncio.sleep(10)
        events = (await objects.list(EVENT, "default")).items
        (text,) = (each.message for each in events if each.reason == "NearestNode")
        assert text.startswith("a does not match kubernetes.io/hostname=guess, which the pod wants. See: ")
