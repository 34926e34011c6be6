from dataclasses import replace

import pytest

from orchestra.features.chaos.engine.weaknesses import weaknesses_of
from orchestra.objects import volumes
from orchestra.objects.pods.start_order import SERVICE_LABEL
from orchestra.objects.pods.static_pods import MIRROR
from orchestra.objects.temporary_replicas import STANDS_IN_FOR
from orchestra.objects.volumes.failover_readiness import REPLICA_STATE
from tests.unit.features.chaos.clusters import CONTAINER, node, pod, web, web_with_claim


def with_pods(*pods):
    return replace(web(), pods=pods)


def with_folder(path, **mount):
    container = {**CONTAINER, "volumeMounts": [{"name": "data", "mountPath": "/data", **mount}]}
    return web("n1", containers=[container], volumes=[{"name": "data", "hostPath": {"path": path}}])


CASES = {
    "sound": (web("n1", "n2"), []),
    "scaled to zero": (web(), []),
    "one replica": (web("n1"), ["one-replica"]),
    "one node": (web("n1", "n1"), ["replicas-on-one-node"]),
    "no probe": (web("n1", "n2", containers=[{"name": "main"}]), ["no-readiness-probe"]),
    "no probe and no Service": (replace(web("n1", "n2", containers=[{"name": "main"}]), services=[]), []),
    "selector": (web("n1", nodeSelector={"kubernetes.io/hostname": "n1"}), ["pinned-to-node", "one-replica"]),
    "node name": (web("n1", "n1", nodeName="n1"), ["pinned-to-node", "replicas-on-one-node"]),
    "the only node": (replace(web("n1"), nodes=[node("n1")]), ["one-replica"]),
    "local claim": (web_with_claim("n1"), ["local-volume"]),
    "mirrored claim": (web_with_claim("n1", annotations={volumes.MIRROR: "{}"}), ["one-replica"]),
    "replicated claim": (web_with_claim("n1", annotations={REPLICA_STATE: "whole"}), ["one-replica"]),
    "written folder": (with_folder("/srv/data"), ["local-volume"]),
    "read folder": (with_folder("/srv/data", readOnly=True), ["one-replica"]),
    "socket": (with_folder("/run/a.sock"), ["one-replica"]),
    "bare pod": (with_pods(pod("a", "n1", owner="")), ["no-controller"]),
    "one-off pod": (with_pods(pod("a", "n1", owner="", restartPolicy="Never")), []),
    "static pod": (with_pods(pod("a", "n1", owner="", annotations={MIRROR: "1"})), []),
    "Job": (with_pods(pod("a", "n1", owner="Job/a", restartPolicy="Never")), []),
    "operator": (with_pods(pod("a", "n1", owner="Database/a")), ["one-replica"]),
}


@pytest.mark.parametrize(("inventory", "codes"), CASES.values(), ids=CASES)
def test_codes(inventory, codes):
    assert [each.code for each in weaknesses_of(inventory)] == codes


def test_a_temporary_replica_hides_no_weakness():
    pods = [pod("a", "n1", is_ready=False), pod("b", "n2", annotations={STANDS_IN_FOR: "a"})]
    (weakness,) = weaknesses_of(replace(web("n1"), pods=pods))
    assert str(weakness) == (
        "default/deployment/web: It has only one replica. Run `orchestra scale deployment/web --replicas=2`."
    )


def test_a_compose_service_is_fixed_in_its_file_even_if_it_is_a_job():
    inventory = with_pods(pod("a", "n1", owner="Job/a", labels={SERVICE_LABEL: "a"}, restartPolicy="Never"))
    (weakness,) = weaknesses_of(inventory)
    assert "deploy.replicas: 2" in weakness.remedy
