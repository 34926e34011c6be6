import pytest

from orchestra.base.errors import OrchestraError
from orchestra.cli.verbs.expose import build_service
from orchestra.objects.codec import to_json
from tests.unit.cli.written import obj

DEPLOYMENT = obj("""
    apiVersion: apps/v1
    kind: Deployment
    metadata: {name: web, namespace: default, labels: {team: a}}
    spec:
      selector: {matchLabels: {app: web}}
      template:
        spec: {containers: [{name: a, ports: [{containerPort: 80}, {containerPort: 53, protocol: UDP}]}]}
""")


def test_declared_ports_and_labels_are_exposed() -> None:
    made = build_service(DEPLOYMENT)
    assert (made.metadata.name, dict(made.metadata.labels)) == ("web", {"team": "a"})
    assert to_json(made.spec) == {
        "selector": {"app": "web"},
        "ports": [
            {"name": "port-1", "port": 80, "targetPort": 80, "protocol": "TCP"},
            {"name": "port-2", "port": 53, "targetPort": 53, "protocol": "UDP"},
        ],
    }


def test_a_port_with_two_protocols_is_exposed_with_both() -> None:
    pod = obj("""
        apiVersion: v1
        kind: Pod
        metadata: {name: dns, labels: {app: dns}}
        spec: {containers: [{name: a, ports: [{containerPort: 53}, {containerPort: 53, protocol: UDP}]}]}
    """)
    assert to_json(build_service(pod).spec)["ports"] == [
        {"name": "port-1-tcp", "port": 53, "targetPort": 53, "protocol": "TCP"},
        {"name": "port-1-udp", "port": 53, "targetPort": 53, "protocol": "UDP"},
    ]
    assert [port.protocol for port in build_service(pod, protocol="UDP").spec.ports] == ["UDP"]


def test_flags_of_expose_win() -> None:
    made = build_service(DEPLOYMENT, name="out", selector={"a": "b"}, ports=[53], target="dns")
    assert to_json(made.spec) == {
        "selector": {"a": "b"},
        "ports": [{"port": 53, "targetPort": "dns", "protocol": "UDP"}],
    }


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("{apiVersion: v1, kind: Pod, metadata: {name: p}}", "couldn't retrieve selectors"),
        ("{apiVersion: v1, kind: Pod, metadata: {name: p, labels: {a: b}}}", "couldn't find port"),
        ("{apiVersion: v1, kind: ConfigMap, metadata: {name: c}}", "cannot expose a configmap"),
    ],
)
def test_objects_that_cannot_be_exposed(text: str, said: str) -> None:
    with pytest.raises(OrchestraError, match=said):
        build_service(obj(text))
