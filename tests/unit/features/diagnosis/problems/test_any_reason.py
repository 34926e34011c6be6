"""The checks accept every reason that the code can write, and those of newer or older versions."""

import re
from functools import cache
from pathlib import Path

from hypothesis import given, settings
from hypothesis import strategies as st

from orchestra.features.diagnosis.control import causes, health
from orchestra.features.diagnosis.control.checks.nodes import mesh_problem
from orchestra.features.diagnosis.control.explanations.containers import container_steps
from orchestra.features.diagnosis.model.masters import link_problems, master_problems
from orchestra.features.diagnosis.model.nodes import node_problems
from orchestra.features.mesh.model.status import mesh_data
from orchestra.objects.pods.path_faults import PathFault, PathFaultType, describe_faults
from orchestra.objects.workloads.applications import ObjectName
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import core
from orchestra.pb import insight_v1_pb2 as pb
from orchestra.pb import sites_v1_pb2 as sites

ROOT = Path(__file__).resolve().parents[5]
WRITERS = (
    "agents/orchestra_agent",
    "orchestra/control",
    "orchestra/features",
    "orchestra/objects/nodes",
    "orchestra/objects/pods",
)
NODES = ("a", "b", "c")


@cache
def reasons():
    """Every word in CamelCase that agents and controllers have as a string, so a new reason is among them."""
    words = {"", "ReasonOfAnotherVersion", *PathFaultType.__members__}
    for path in (path for folder in WRITERS for path in (ROOT / folder).rglob("*.py")):
        words.update(re.findall(r'"((?:[A-Z]+[a-z]+)+)"', path.read_text()))
    return sorted(words)


def node(name, *conditions):
    return core.Node(metadata={"name": name}, status={"conditions": conditions})


def test_each_reason_in_each_place():
    ready = {"type": "Ready", "status": "True"}
    for reason in reasons():
        for status in ("True", "False"):
            conditions = [
                {"type": each, "status": status, "reason": reason} for each in (reason, "PodNetwork")
            ]
            for each in (
                node("a", ready, *conditions),
                node("a", {**ready, "status": "Unknown", "reason": reason}),
            ):
                assert health.of_node(each).status
                assert all(map(str, node_problems([each], absent=())))
        for state in ("waiting", "terminated"):
            container = {"name": "main", "state": {state: {"reason": reason}}}
            container["lastState"] = {"terminated": {"reason": reason, "exitCode": 1}}
            conditions = [{"type": each, "status": "False", "reason": reason} for each in ("Ready", reason)]
            pod = core.Pod(
                metadata={"namespace": "default", "name": "web"},
                spec={"nodeName": "a", "containers": [{"name": "main"}]},
                status={"phase": "Running", "containerStatuses": [container], "conditions": conditions},
            )
            assert health.of_pod(pod, now_ns=2**62).state != pb.WELL
            assert all(
                step.text for step in container_steps(pod, ObjectName.of(pod), [pb.Mark(reason=reason)])
            )
            causes.of_pod(pod, ObjectName.of(pod), largest={})
        member = api.ClusterMember(id="1", name="m1", started=True, leader=True, reason=reason, problem="ill")
        (problem,) = *master_problems([member], {"1": [member]}), *link_problems({"1": [member]})
        assert "ill" in problem.cause
        assert mesh_problem(sites.Finding(reason=reason)).severity


def test_enum_values_of_a_newer_agent():
    member = {"presence": 99, "state": {"implementation": 99, "paths": [{"kind": 99}]}}
    assert mesh_data(sites.MeshStatus(members=[member]))["members"]


_FAULTS = st.builds(PathFault, st.sampled_from(PathFaultType), st.sampled_from(NODES), st.integers(0, 100))


@settings(max_examples=300)
@given(st.fixed_dictionaries({name: st.lists(_FAULTS, max_size=3) for name in NODES}))
def test_any_faults_between_ready_nodes_are_reported(faults):
    nodes = []
    for name, own in faults.items():
        reason, message = describe_faults(own) if own else ("Routes", "")
        network = {"type": "PodNetwork", "status": str(not own), "reason": reason, "message": message}
        nodes.append(node(name, {"type": "Ready", "status": "True"}, network))
    assert bool(list(node_problems(nodes, absent=()))) == any(faults.values())
