"""Warnings about valid pod specs that do not work as they look."""

import pytest

from orchestra.objects.codec import from_manifest
from orchestra.objects.copying import copy_of
from orchestra.objects.generic.defaults import set_defaults
from orchestra.objects.generic.validation import validate_create, validate_update, warnings_of
from orchestra.objects.kinds import BY_NAME
from orchestra.objects.manifests import load_documents
from orchestra.objects.validation.pod.downward_api import VARIABLE_FIELDS
from orchestra_agent.pod_model.spec.environment import NodeFacts, field_value

PC = "spec.containers[0]"
FRACTION = 'fractional byte value "400m" is invalid, must be an integer'


def pod(spec=None, **container):
    containers = [{"name": "a", "command": ["x"], **container}]
    body = {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "a"},
        "spec": {"containers": containers, **(spec or {})},
    }
    obj, violations = from_manifest(body)
    assert violations == []
    return obj


@pytest.mark.parametrize(
    ("container", "said"),
    [
        ({"resources": {"limits": {"memory": "400m", "cpu": "400m"}}}, f"{PC}.resources.limits[memory]: {FRACTION}"),
        ({"resources": {"requests": {"ephemeral-storage": "400m"}}}, f"{PC}.resources.requests[ephemeral-storage]: {FRACTION}"),
        ({"readinessProbe": {"grpc": {"port": 1, "mode": "TLS"}}}, f"{PC}.readinessProbe.grpc.mode: it is ignored: nodes connect without TLS"),
        ({"lifecycle": {"preStop": {"httpGet": {"port": 1, "protocol": "HTTP2"}}}},
         f"{PC}.lifecycle.preStop.httpGet.protocol: it is ignored: nodes send the request with HTTP/1.1"),
        ({"env": [{"name": "A"}, {"name": "A"}]}, f'{PC}.env[1]: hides previous definition of "A", which may be dropped when using apply'),
        ({"env": [{"name": "A", "valueFrom": {"resourceFieldRef": {"resource": "limits.cpu", "containerName": "b"}}}]},
         f'{PC}.env[0].valueFrom.resourceFieldRef.containerName: the pod has no container "b"'),
        ({"securityContext": {"runAsNonRoot": True, "runAsUser": 0}},
         f"{PC}.securityContext: the container may not run as root, and runAsUser is 0: it cannot start"),
        ({"securityContext": {"capabilities": {"add": ["cap_net_admin", "NET_ADMN"], "drop": ["all"]}}},
         f'{PC}.securityContext.capabilities.add[1]: unknown capability "NET_ADMN": the container cannot start'),
    ],
)  # fmt: skip
def test_containers(container, said):
    assert list(map(str, warnings_of(pod(**container)))) == [said]


@pytest.mark.parametrize(
    ("volume", "said"),
    [
        ({"flexVolume": {"driver": "c"}},
         "spec.volumes[0].flexVolume: no node provides such volumes: a pod that mounts it cannot start"),
        ({"emptyDir": {"medium": "memory"}},
         'spec.volumes[0].emptyDir.medium: no node has the medium "memory": leave it out, or use Memory'),
    ],
)  # fmt: skip
def test_volumes(volume, said):
    assert list(map(str, warnings_of(pod({"volumes": [{"name": "v", **volume}]})))) == [said]


@pytest.mark.parametrize(
    ("spec", "said"),
    [
        ({"dnsConfig": {"options": [{"name": "edns0"}, {"name": "ndots", "value": "2 3"}]}},
         "spec.dnsConfig.options[1]: it is ignored, because it has whitespace"),
        ({"nodeSelector": {"beta.kubernetes.io/os": "linux"}},
         'spec.nodeSelector[beta.kubernetes.io/os]: deprecated since v1.14; use "kubernetes.io/os" instead'),
        ({"imagePullSecrets": [{}]}, 'spec.imagePullSecrets[0].name: invalid empty name ""'),
    ],
)  # fmt: skip
def test_placement_and_names(spec, said):
    assert list(map(str, warnings_of(pod(spec)))) == [said]


@pytest.mark.parametrize(
    ("kind", "spec", "path"),
    [
        ("Job", {"scheduling": {"schedulingPolicy": {"gang": {}}}}, "spec.scheduling"),
        ("CronJob", {"jobTemplate": {"spec": {"scheduling": {}}}}, "spec.jobTemplate.spec.scheduling"),
        ("Node", {"podPreemptionPolicy": {}}, "spec.podPreemptionPolicy"),
        ("ResourceSlice", {"skipNodeOperations": ["*"]}, "spec.skipNodeOperations"),
        ("ResourceClaim", {"devices": {"requests": [{"exactly": {"derivedAttributes": [{}]}}]}},
         "spec.devices.requests[0].exactly.derivedAttributes"),
    ],
)  # fmt: skip
def test_fields_behind_a_disabled_gate_of_kubernetes_are_not_ignored_silently(kind, spec, path):
    obj, violations = from_manifest({"apiVersion": BY_NAME[kind].api_version, "kind": kind, "spec": spec})
    assert violations == []
    assert [each.path for each in warnings_of(obj) if "ignored" in each.message] == [path]


def test_args_can_be_the_command():
    assert warnings_of(pod(command=[], args=["sh", "-c", "date"])) == []


def test_correct_pod_has_no_warnings():
    assert warnings_of(pod(resources={"limits": {"memory": "0.5Gi", "cpu": "100m"}})) == []


def test_manifest_warning_has_a_line_number():
    text = """apiVersion: apps/v1
kind: Deployment
metadata: {name: a}
spec:
  selector: {matchLabels: {a: b}}
  template:
    metadata: {labels: {a: b}}
    spec:
      containers:
      - name: a
        command: [x]
        resources:
          limits:
            memory: 400m
"""
    result = load_documents(text.encode(), "a.yaml")
    assert len(result.objects) == 1
    assert result.problems == ()
    assert list(map(str, result.warnings)) == [
        f"a.yaml:14: spec.template.{PC}.resources.limits[memory]: {FRACTION}"
    ]


def test_nodes_support_every_valid_field_ref():
    for path in VARIABLE_FIELDS:
        assert isinstance(field_value(pod(), path, NodeFacts("n", "10.0.0.1", 1000, 1 << 30, {})), str)


def test_old_violation_does_not_block_other_changes():
    old = pod(env=[{"name": "A", "valueFrom": {"fieldRef": {"fieldPath": "spec.foo"}}}])
    old.metadata.namespace = "default"
    set_defaults(old)
    assert validate_create(old)
    new = copy_of(old)
    new.metadata.annotations["note"] = "x"
    assert validate_update(new, old) == []
    new.metadata.labels["no label"] = "x"
    assert [violation.path for violation in validate_update(new, old)] == ["metadata.labels[no label]"]
