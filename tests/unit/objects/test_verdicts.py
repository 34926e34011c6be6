"""Verdicts, causes and defaults as Kubernetes has them, and what becomes of objects of 0.4.0."""

from typing import Any

import pytest
import yaml

from orchestra.base.errors import Violation
from orchestra.control.controllers.workloads.plans.controller_revisions import revision_for_template
from orchestra.objects import kinds
from orchestra.objects.codec import from_manifest, served_json, to_json
from orchestra.objects.copying import copy_of
from orchestra.objects.generic.defaults import with_defaults
from orchestra.objects.generic.lifecycle import prepare_create, prepare_update
from orchestra.objects.generic.validation import (
    validate_as_sent,
    validate_create,
    validate_status_update,
    validate_update,
    warnings_of,
)
from orchestra.objects.validation.causes import as_in_kubernetes
from orchestra.objects.volumes.matching import lacks_class, mismatch
from orchestra.objects.workloads.templates import same_template

CONTAINERS = "containers: [{name: c, image: 'box:1'}]"
WORKLOAD = f"selector: {{matchLabels: {{a: b}}}}, template: {{metadata: {{labels: {{a: b}}}}, spec: {{{CONTAINERS}}}}}"
CLAIM = "accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}"
BASES = {
    "Pod": f"spec: {{{CONTAINERS}}}",
    "Deployment": f"spec: {{{WORKLOAD}}}",
    "StatefulSet": f"spec: {{{WORKLOAD}}}",
    "DaemonSet": f"spec: {{{WORKLOAD}}}",
    "Job": f"spec: {{template: {{spec: {{restartPolicy: Never, {CONTAINERS}}}}}}}",
    "Service": "spec: {ports: [{port: 80}]}",
    "PersistentVolumeClaim": f"spec: {{{CLAIM}}}",
    "PersistentVolume": "spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}, nfs: {server: s, path: /a}}",
    "StorageClass": "provisioner: a.b/c",
    "Endpoints": "subsets: [{addresses: [{ip: 192.0.2.1}]}]",
}
EPHEMERAL = f"volumes: [{{name: v, ephemeral: {{volumeClaimTemplate: {{spec: {{{CLAIM}}}}}}}}}]"
C = "spec.containers[0]"
REQUIRED, INVALID, UNKNOWN, FORBIDDEN = "Required", "Invalid", "NotSupported", "Forbidden"


def merged(base: Any, change: Any) -> Any:
    if isinstance(base, dict):
        return {**base, **{key: merged(base.get(key), value) for key, value in change.items()}}
    return [merged(base[0], change[0]), *change[1:]] if base and isinstance(base, list) else change


def written(kind: str, change: str = "") -> Any:
    """The kind's base with a change in YAML's flow style. The first items of lists are merged."""
    head = {"apiVersion": kinds.BY_NAME[kind].api_version, "kind": kind, "metadata": {"name": "x"}}
    base = head | yaml.safe_load(f"{{{BASES.get(kind, '')}}}")
    obj, problems = from_manifest(merged(base, yaml.safe_load(f"{{{change}}}")))
    assert not problems
    return obj


def stored(kind: str, change: str = "") -> Any:
    return prepare_create(with_defaults(written(kind, change)), now_ns=0, uid="u", name_suffix="")


def updated(new: Any, old: Any) -> Any:
    return prepare_update(with_defaults(new), old, subresource="", now_ns=0)


def causes(found: list[Violation]) -> list[tuple[str, str]]:
    shown = (as_in_kubernetes(each) for each in found)
    return [(each.path, each.reason.removeprefix("FieldValue")) for each in shown]


def container(change: str, spec: str = "") -> tuple[str, str]:
    return "Pod", f"spec: {{containers: [{{{change}}}], {spec}}}"


def pod(change: str) -> tuple[str, str]:
    return "Pod", f"spec: {{{change}}}"


MISTAKES = [
    (*container("envFrom: [{secretRef: {name: ''}}]"), f"{C}.envFrom[0].secretRef.name", REQUIRED),
    (*container("env: [{name: A, valueFrom: {secretKeyRef: {name: s}}}]"), f"{C}.env[0].valueFrom.secretKeyRef.key", REQUIRED),
    (*container("volumeDevices: [{name: v, devicePath: /dev/x}]"), f"{C}.volumeDevices[0].name", "NotFound"),
    (*container("volumeMounts: [{name: v, mountPath: /v}]", "volumes: [{name: v, rbd: {image: a}}]"), "spec.volumes[0].rbd.monitors", REQUIRED),
    (*container("volumeMounts: [{name: v, mountPath: /v, subPath: ../a}]", "volumes: [{name: v}]"), f"{C}.volumeMounts.subPath", INVALID),
    (*container("resources: {requests: {cpu: 2}, limits: {cpu: 1}}"), f"{C}.resources.requests", INVALID),
    (*pod("volumes: [{name: v, ephemeral: {}}]"), "spec.volumes[0].ephemeral.volumeClaimTemplate", REQUIRED),
    ("Pod", "metadata: {labels: {a: 'b c'}}", "metadata.labels", INVALID),
    ("StatefulSet", "spec: {podManagementPolicy: Any}", "spec.podManagementPolicy", INVALID),
    (*container("env: [{name: A, valueFrom: {configMapKeyRef: {key: k, optional: true}}}]"), f"{C}.env[0].valueFrom.configMapKeyRef.name", INVALID),
    (*container("env: [{name: A, valueFrom: {resourceFieldRef: {resource: limits.cpu, divisor: 2}}}]"), f"{C}.env[0].valueFrom.resourceFieldRef.divisor", INVALID),
    (*container("resources: {requests: {a.b/gpu: 1}}"), f"{C}.resources.limits", REQUIRED),
    (*container("resources: {limits: {hugepages-2Mi: 2Mi}}"), f"{C}.resources", FORBIDDEN),
    (*container("resources: {claims: [{name: gpu}]}"), f"{C}.resources.claims[0]", "NotFound"),
    (*container("resources: {requests: {cpu: 2}}", "resources: {requests: {cpu: 1}}"), "spec.resources.requests[cpu]", INVALID),
    (*container("lifecycle: {preStop: {sleep: {seconds: 31}}}"), f"{C}.lifecycle.preStop.sleep", INVALID),
    (*container("livenessProbe: {httpGet: {port: 1, httpHeaders: [{name: a_b}]}}"), f"{C}.livenessProbe.httpGet.httpHeaders", INVALID),
    (*container("securityContext: {procMount: Unmasked}"), f"{C}.securityContext.procMount", INVALID),
    (*container("ports: [{containerPort: 1, hostPort: 2}]", "hostNetwork: true"), f"{C}.ports[0].hostPort", INVALID),
    (*container("volumeMounts: [{name: v, mountPath: /v, recursiveReadOnly: Enabled}]", "volumes: [{name: v}]"), f"{C}.volumeMounts.recursiveReadOnly", FORBIDDEN),
    (*pod("volumes: [{name: v, rbd: {image: a}}]"), "spec.volumes[0].rbd.monitors", REQUIRED),
    (*pod("volumes: [{name: v, iscsi: {targetPortal: a, iqn: b}}]"), "spec.volumes[0].iscsi.iqn", INVALID),
    (*pod("volumes: [{name: v, projected: {sources: [{serviceAccountToken: {path: t, expirationSeconds: 5}}]}}]"), "spec.volumes[0].projected.sources[0].serviceAccountToken.expirationSeconds", INVALID),
    (*pod("securityContext: {fsGroupChangePolicy: Sometimes}"), "spec.securityContext.fsGroupChangePolicy", UNKNOWN),
    (*pod("securityContext: {appArmorProfile: {type: Localhost}}"), "spec.securityContext.appArmorProfile.localhostProfile", REQUIRED),
    (*pod("hostAliases: [{ip: nowhere}]"), "spec.hostAliases[0].ip", INVALID),
    (*pod("dnsPolicy: None"), "spec.dnsConfig", REQUIRED),
    (*pod("dnsConfig: {searches: ['a b']}"), "spec.dnsConfig.searches[0]", INVALID),
    (*pod("os: {name: plan9}"), "spec.os", UNKNOWN),
    (*pod("os: {name: windows}, securityContext: {runAsUser: 1}"), "spec.securityContext.runAsUser", FORBIDDEN),
    (*pod("hostUsers: false, hostNetwork: true"), "spec.hostNetwork", FORBIDDEN),
    (*pod("resourceClaims: [{name: gpu}]"), "spec.resourceClaims[0]", INVALID),
    (*pod("nodeName: n1, schedulingGates: [{name: g}]"), "spec.nodeName", FORBIDDEN),
    (*pod("preemptionPolicy: ''"), "spec.preemptionPolicy", UNKNOWN),
    ("Pod", "metadata: {annotations: {controller.kubernetes.io/pod-deletion-cost: '+1'}}", "metadata.annotations[controller.kubernetes.io/pod-deletion-cost]", INVALID),
    (*pod(f"hostnameOverride: {'a' * 65}"), "spec.hostnameOverride", "TooLong"),
    (*pod("hostnameOverride: a, hostNetwork: true"), "spec.hostnameOverride", FORBIDDEN),
    (*pod("hostAliases: [{ip: '::ffff:192.0.2.1'}]"), "spec.hostAliases[0].ip", INVALID),
    (*pod("initContainers: [{name: i, image: i, resizePolicy: [{resourceName: cpu, restartPolicy: RestartContainer}]}]"), "spec.initContainers[0].resizePolicy[0].restartPolicy", INVALID),
    ("Deployment", "spec: {template: {spec: {volumes: [{name: v, image: {}}]}}}", "spec.template.spec.volumes[0].image.reference", REQUIRED),
    ("NetworkPolicy", "spec: {ingress: [{from: [{ipBlock: {cidr: 192.0.2.5/24}}]}]}", "spec.ingress[0].from[0].ipBlock.cidr", INVALID),
    ("Node", "spec: {podCIDRs: [10.1.0.0/024]}", "spec.podCIDRs[0]", INVALID),
    ("Job", "spec: {podFailurePolicy: {rules: [{action: Count, onExitCodes: {operator: In, values: [2, 1]}}]}}", "spec.podFailurePolicy.rules[0].onExitCodes.values", INVALID),
    ("Service", "spec: {loadBalancerSourceRanges: [10.0.0.0/8]}", "spec.LoadBalancerSourceRanges", FORBIDDEN),
    ("Service", "spec: {ports: [{appProtocol: 'a b'}]}", "spec.ports[0].appProtocol", INVALID),
    ("Service", "spec: {type: ExternalName, externalName: a.b, ipFamilies: [IPv4]}", "spec.ipFamilies", FORBIDDEN),
    ("Endpoints", "subsets: [{addresses: [{ip: 127.0.0.1}]}]", "subsets[0].addresses[0].ip", INVALID),
    ("PersistentVolume", "spec: {nfs: {path: a}}", "spec.nfs.path", INVALID),
    ("PersistentVolumeClaim", "spec: {volumeMode: ''}", "spec.volumeMode", UNKNOWN),
    ("StorageClass", "volumeBindingMode: ''", "volumeBindingMode", UNKNOWN),
    ("Namespace", "metadata: {labels: {pod-security.kubernetes.io/warn-version: '1.30'}}", "metadata.labels[pod-security.kubernetes.io/warn-version]", INVALID),
]  # fmt: skip


@pytest.mark.parametrize(("kind", "change", "path", "reason"), MISTAKES)
def test_mistakes(kind: str, change: str, path: str, reason: str) -> None:
    found = validate_as_sent(written(kind, change), None) + validate_create(stored(kind, change))
    assert causes(found) == [(path, reason)]


@pytest.mark.parametrize(
    ("kind", "change", "own_path", "kubernetes_path", "reason"),
    [
        ("Pod", "metadata: {annotations: {_: a}}", "metadata.annotations[_]", "metadata.annotations", INVALID),
        ("Pod", "metadata: {finalizers: [a.b/_]}", "metadata.finalizers[0]", "metadata.finalizers", INVALID),
        ("Pod", "metadata: {ownerReferences: [{apiVersion: v1, kind: A, name: a}]}", "metadata.ownerReferences[0].uid", "metadata.ownerReferences[0].uid", REQUIRED),
        (*container("image: ''"), f"{C}.command", f"{C}.image", REQUIRED),
        (*container("envFrom: [{}]"), f"{C}.envFrom[0]", f"{C}.envFrom", INVALID),
        (*pod("tolerations: [{operator: Exists, value: a}]"), "spec.tolerations[0].value", "spec.tolerations[0].operator", INVALID),
        (*pod("volumes: [{name: v, gcePersistentDisk: {}}]"), "spec.volumes[0].gcePersistentDisk.pdName", "spec.volumes[0].persistentDisk.pdName", REQUIRED),
        (*pod("volumes: [{name: v, downwardAPI: {items: [{path: a, fieldRef: {fieldPath: x}}]}}]"), "spec.volumes[0].downwardAPI.items[0].fieldRef.fieldPath", "spec.volumes[0].downwardAPI.fieldRef.fieldPath", INVALID),
        ("Deployment", "spec: {template: {metadata: {labels: {c: _}}}}", "spec.template.metadata.labels[c]", "spec.template.labels", INVALID),
        ("Deployment", "spec: {template: {metadata: {annotations: {_: a}}}}", "spec.template.metadata.annotations[_]", "spec.template.annotations", INVALID),
        ("Deployment", "spec: {strategy: {type: Any}}", "spec.strategy.type", "spec.strategy", UNKNOWN),
        ("StatefulSet", "spec: {updateStrategy: {type: Any}}", "spec.updateStrategy.type", "spec.updateStrategy", INVALID),
        ("Service", "spec: {clusterIP: x}", "spec.clusterIP", "spec.clusterIPs[0]", INVALID),
        ("Node", "spec: {taints: [{key: a}]}", "spec.taints[0].effect", "metadata.taints[0].effect", REQUIRED),
        ("ResourceQuota", "spec: {scopes: [Any]}", "spec.scopes[0]", "spec.scopes", INVALID),
        # A user's text, which the message quotes, has no influence on the path.
        ("Pod", "metadata: {annotations: {controller.kubernetes.io/pod-deletion-cost: name part}}", *["metadata.annotations[controller.kubernetes.io/pod-deletion-cost]"] * 2, INVALID),
    ],
)  # fmt: skip
def test_a_violation_has_both_paths(
    kind: str, change: str, own_path: str, kubernetes_path: str, reason: str
) -> None:
    violations = validate_create(stored(kind, change))
    assert [path for path, _, _ in violations] == [own_path]
    assert causes(violations) == [(kubernetes_path, reason)]


@pytest.mark.parametrize(("kind", "change"), [row[:2] for row in MISTAKES])
def test_a_stored_mistake_does_not_stop_updates(kind: str, change: str) -> None:
    old = stored(kind, change)
    new = copy_of(old)
    new.metadata.labels["more"] = "1"
    assert validate_as_sent(new, old) + validate_update(updated(new, old), old) == []


@pytest.mark.parametrize(
    ("kind", "change", "warned"),
    [
        (*container("stdinOnce: true, securityContext: {allowPrivilegeEscalation: false, capabilities: {add: [SYS_ADMIN]}}"), ""),
        (*pod("schedulerName: 'any name', dnsConfig: {searches: [_tcp.a_b.example., '.']}"), ""),
        (*pod("volumes: [{name: v, projected: {sources: [{}]}}]"), "spec.volumes[0].projected.sources[0]"),
        (*pod("volumes: [{name: v, fc: {wwids: [a]}}]"), "spec.volumes[0].fc"),
        ("Deployment", "spec: {template: {spec: {terminationGracePeriodSeconds: -1}}}", "spec.template.spec.terminationGracePeriodSeconds"),
        ("Deployment", "spec: {template: {spec: {containers: [{image: ' '}]}}}", "spec.template.spec.containers[0].image"),
        ("StatefulSet", "spec: {revisionHistoryLimit: -1}", "spec.revisionHistoryLimit"),
        ("StatefulSet", f"metadata: {{name: {'a' * 53}}}", "metadata.name"),
        ("Service", "spec: {externalName: a.b}", "spec.externalName"),
        ("Secret", "type: kubernetes.io/tls, stringData: {tls.crt: '-----BEGIN CERTIFICATE-----', tls.key: ''}", "data[tls.crt]"),
        ("PodDisruptionBudget", "metadata: {name: 'Any:Name'}", ""),
        ("LimitRange", "metadata: {name: ''}", ""),
        ("Event", "metadata: {name: 'system:node.1'}, type: Any", ""),
    ],
)  # fmt: skip
def test_what_kubernetes_accepts_is_accepted(kind: str, change: str, warned: str) -> None:
    obj = stored(kind, change)
    assert validate_create(obj) == []
    assert "".join(each.path for each in warnings_of(obj)) == warned


@pytest.mark.parametrize(
    ("kind", "change", "path", "value"),
    [
        ("Pod", "", "spec/enableServiceLinks", True),
        ("Deployment", "", "spec/template/spec/enableServiceLinks", None),
        (*container("resources: {limits: {cpu: 1}}"), "spec/containers/0/resizePolicy", None),
        (*container("image: '<your image>'"), "spec/containers/0/imagePullPolicy", "IfNotPresent"),
        (*container("image: 'a.b:5000/c:latest@sha256:00'"), "spec/containers/0/imagePullPolicy", "Always"),
        (*container("resources: {requests: {cpu: 1}}", "resources: {limits: {cpu: 2, memory: 1Gi}}"), "spec/resources/requests", {"cpu": "1", "memory": "1Gi"}),
        (*container("resources: {requests: {cpu: 0}, limits: {cpu: 1, memory: 1Gi}}"), "status/qosClass", "Burstable"),
        (*pod("terminationGracePeriodSeconds: -5"), "spec/terminationGracePeriodSeconds", 1),
        (*pod("volumes: [{name: v, rbd: {}}]"), "spec/volumes/0/rbd/pool", "rbd"),
        (*pod(EPHEMERAL), "spec/volumes/0/ephemeral/volumeClaimTemplate/spec/volumeMode", "Filesystem"),
        ("Pod", "metadata: {labels: {k: v}}, spec: {topologySpreadConstraints: [{labelSelector: {}, matchLabelKeys: [k, l]}]}",
         "spec/topologySpreadConstraints/0/labelSelector/matchExpressions", [{"key": "k", "operator": "In", "values": ["v"]}]),
        ("StatefulSet", "", "spec/updateStrategy/rollingUpdate", {"partition": 0, "maxUnavailable": 1}),
        ("StatefulSet", "spec: {updateStrategy: {type: RollingUpdate}}", "spec/updateStrategy/rollingUpdate", None),
        ("StatefulSet", "spec: {volumeClaimTemplates: [{}]}", "spec/volumeClaimTemplates/0/kind", "PersistentVolumeClaim"),
        ("DaemonSet", "", "metadata/annotations", {"deprecated.daemonset.template.generation": "1"}),
        ("Service", "", "metadata/generation", None),
        ("Service", "spec: {externalIPs: [192.0.2.1]}", "spec/externalTrafficPolicy", "Cluster"),
        ("PriorityClass", "", "metadata/generation", 1),
        ("PersistentVolumeClaim", "spec: {dataSource: {kind: PersistentVolumeClaim, name: a}}", "spec/dataSourceRef/name", "a"),
        ("Node", "spec: {podCIDRs: [10.0.0.0/24]}", "spec/podCIDR", "10.0.0.0/24"),
    ],
)  # fmt: skip
def test_defaults(kind: str, change: str, path: str, value: Any) -> None:
    found: Any = served_json(stored(kind, change))
    for step in path.split("/"):
        found = found[int(step)] if step.isdecimal() else found.get(step)
    assert found == value


GATED = "schedulingGates: [{name: g}], nodeSelector: {a: b}"
TERMS = (
    "affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [%s]}}}"
)
TERM = "{matchExpressions: [{key: a, operator: Exists}%s]}"


@pytest.mark.parametrize(
    ("before", "after", "path"),
    [
        (GATED, "schedulingGates: [{name: g}], nodeSelector: {a: b, c: d}", ""),
        (GATED, "schedulingGates: [{name: g}], nodeSelector: {a: c}", "spec.nodeSelector"),
        (GATED, f"{GATED}, {TERMS % (TERM % '')}", ""),
        (f"{GATED}, {TERMS % (TERM % '')}", f"{GATED}, {TERMS % (TERM % ', {key: b, operator: Exists}')}", ""),
        (f"{GATED}, {TERMS % (TERM % '')}", GATED, "spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms"),
        ("", "nodeSelector: {a: b}", "spec"),
        ("tolerations: [{key: a, operator: Equal}]", "tolerations: [{key: a}]", "spec.tolerations"),
        ("", "nodeName: n1", "spec"),
    ],
)  # fmt: skip
def test_only_a_gated_pod_narrows_its_nodes(before: str, after: str, path: str) -> None:
    old = stored(*pod(before))
    found = validate_update(updated(written(*pod(after)), old), old)
    assert "".join(cause for cause, _ in causes(found)) == path


@pytest.mark.parametrize(
    ("kind", "status", "path"),
    [
        ("Job", "conditions: [{type: Custom, status: 'True'}], active: 1, ready: 1", ""),
        ("Job", "ready: 1", "status.ready"),
        ("Job", "completedIndexes: '0'", "status.completedIndexes"),
        ("Job", "startTime: '2030-01-01T00:00:00Z', conditions: [{type: Failed, status: 'True'}]", "status.conditions"),
        ("Deployment", "updatedReplicas: 1", "status.updatedReplicas"),
        ("Service", "loadBalancer: {ingress: [{hostname: a.b}]}", "status.loadBalancer.ingress"),
        ("Pod", "podIPs: [{ip: 192.0.2.1}, {ip: 192.0.2.2}]", "status.podIPs"),
        ("PodDisruptionBudget", "conditions: [{type: A, status: 'True', reason: B}]", "status.conditions[0].lastTransitionTime"),
    ],
)  # fmt: skip
def test_statuses(kind: str, status: str, path: str) -> None:
    old = stored(kind)
    new = prepare_update(written(kind, f"status: {{{status}}}"), old, subresource="status", now_ns=0)
    assert "".join(each.path for each in validate_status_update(new, old)) == path


def as_of_0_4(spec: Any) -> None:
    spec.enableServiceLinks = True
    spec.volumes[0].volumeSource.ephemeral.volumeClaimTemplate.spec.ClearField("volumeMode")


@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet", "DaemonSet", "Job"])
def test_a_template_of_0_4_stays_the_same(kind: str) -> None:
    change = f"spec: {{template: {{spec: {{{EPHEMERAL}}}}}}}"
    old = stored(kind, change)
    as_of_0_4(old.spec.template.spec)
    old.metadata.annotations.clear()
    assert updated(old, old) == old
    replaced = updated(written(kind, change), old)
    assert validate_update(replaced, old) == []
    assert same_template(replaced.spec.template, old.spec.template)
    revision = revision_for_template(old, [], lambda name: False)
    assert revision_for_template(replaced, [revision], lambda name: False) == revision


def test_a_pod_of_0_4_takes_a_new_image() -> None:
    old = stored(*container("resources: {limits: {cpu: 1}}", EPHEMERAL))
    as_of_0_4(old.spec)
    new = updated(written(*container("image: 'box:2', resources: {limits: {cpu: 1}}", EPHEMERAL)), old)
    assert validate_update(new, old) == []
    assert to_json(new.spec.containers[0]) == to_json(old.spec.containers[0]) | {"image": "box:2"}


def test_an_annotation_names_the_class() -> None:
    annotated = "metadata: {annotations: {volume.beta.kubernetes.io/storage-class: shared}}"
    claim = stored("PersistentVolumeClaim", annotated)
    assert not lacks_class(claim)
    assert mismatch(claim, stored("PersistentVolume", "spec: {storageClassName: shared}")) == ""
    assert mismatch(claim, stored("PersistentVolume", annotated)) == ""
    assert mismatch(claim, stored("PersistentVolume")) == 'has the class ""'


def test_a_claims_malformed_limit_does_not_break_its_warnings() -> None:
    """A stored claim may have any text there."""
    claim = stored("PersistentVolumeClaim")
    claim.spec.resources.limits["storage"].string = "abc"
    assert [each.path for each in validate_create(claim)] == ["spec.resources.limits[storage]"]
    assert warnings_of(claim) == warnings_of(claim, claim) == []
