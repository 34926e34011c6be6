"""Validation of storage, device, lease and class kinds."""

from typing import Any

import pytest

from orchestra.objects.codec import from_manifest
from orchestra.objects.generic.defaults import set_defaults
from orchestra.objects.generic.lifecycle import prepare_create, prepare_update
from orchestra.objects.generic.validation import validate_create, validate_status_update, validate_update
from orchestra.objects.patches import merge_patch

CAMERA = {"name": "cam", "exactly": {"deviceClassName": "cameras"}}
ALL: dict[str, dict[str, Any]] = {
    "volume": {
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "spec": {
            "capacity": {"storage": "1Gi"},
            "accessModes": ["ReadWriteOnce"],
            "hostPath": {"path": "/data"},
        },
    },
    "claim": {
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
    },
    "class": {"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "provisioner": "example.com/d"},
    "attributes": {
        "apiVersion": "storage.k8s.io/v1",
        "kind": "VolumeAttributesClass",
        "driverName": "d.example.com",
        "parameters": {"a": "b"},
    },
    "lease": {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "spec": {}},
    "runtime": {"apiVersion": "node.k8s.io/v1", "kind": "RuntimeClass", "handler": "host"},
    "devices": {"apiVersion": "resource.k8s.io/v1", "kind": "DeviceClass", "spec": {}},
    "request": {
        "apiVersion": "resource.k8s.io/v1",
        "kind": "ResourceClaim",
        "spec": {"devices": {"requests": [CAMERA]}},
    },
    "template": {
        "apiVersion": "resource.k8s.io/v1",
        "kind": "ResourceClaimTemplate",
        "spec": {"spec": {"devices": {"requests": [CAMERA]}}},
    },
    "slice": {
        "apiVersion": "resource.k8s.io/v1",
        "kind": "ResourceSlice",
        "spec": {
            "driver": "d",
            "nodeName": "n1",
            "pool": {"name": "n1", "generation": 1, "resourceSliceCount": 1},
        },
    },
    "taint": {
        "apiVersion": "resource.k8s.io/v1",
        "kind": "DeviceTaintRule",
        "spec": {"taint": {"key": "a/b", "effect": "NoSchedule"}},
    },
}


def made(what: str, change: Any = None) -> Any:
    """The object, right but for what a merge patch changes, as a create would store it."""
    obj, problems = from_manifest(merge_patch({**ALL[what], "metadata": {"name": "x"}}, change or {}))
    assert obj is not None
    assert not problems, problems
    set_defaults(obj)
    return prepare_create(obj, now_ns=10**18, uid="u", name_suffix="abcde")


@pytest.mark.parametrize("what", ALL)
def test_valid_objects_have_no_violations(what: str) -> None:
    assert validate_create(made(what)) == []
    assert validate_update(made(what), made(what)) == []


SPEC = "spec"
EXPRESSION = "spec.selectors[0].cel.expression"


@pytest.mark.parametrize(
    ("what", "change", "path", "said"),
    [
        ("volume", {SPEC: {"capacity": None}}, "spec.capacity", "Required value"),
        ("volume", {SPEC: {"capacity": {"storage": "0"}}}, "spec.capacity[storage]", "greater than zero"),
        ("volume", {SPEC: {"accessModes": ["Often"]}}, "spec.accessModes", "Unsupported value"),
        (
            "volume",
            {SPEC: {"accessModes": ["ReadWriteOncePod", "ReadOnlyMany"]}},
            "spec.accessModes",
            "may not use ReadWriteOncePod with other access modes",
        ),
        ("volume", {SPEC: {"hostPath": None}}, "spec", "must specify a volume type"),
        ("volume", {SPEC: {"nfs": {"server": "a", "path": "/b"}}}, "spec.nfs", "more than 1 volume type"),
        ("volume", {SPEC: {"hostPath": None, "csi": {"driver": "d"}}}, "spec.csi.volumeHandle", "Required"),
        ("volume", {SPEC: {"hostPath": None, "local": {"path": "/x"}}}, "spec.nodeAffinity", "Local volume"),
        ("volume", {SPEC: {"volumeMode": "Tape"}}, "spec.volumeMode", "Unsupported value"),
        ("claim", {SPEC: {"resources": None}}, "spec.resources[storage]", "Required value"),
        ("claim", {SPEC: {"accessModes": None}}, "spec.accessModes", "at least 1 access mode"),
        ("claim", {SPEC: {"dataSource": {"kind": "X", "name": "a"}}}, "spec.dataSource", "must be 'Persist"),
        ("class", {"provisioner": ""}, "provisioner", "Required value"),
        ("class", {"volumeBindingMode": "Never"}, "volumeBindingMode", "Unsupported value"),
        ("attributes", {"parameters": None}, "parameters", "at least one key/value pair"),
        ("lease", {SPEC: {"leaseDurationSeconds": 0}}, "spec.leaseDurationSeconds", "greater than 0"),
        ("lease", {SPEC: {"preferredHolder": "a"}}, "spec.preferredHolder", "may only be specified if"),
        ("runtime", {"handler": "A/b"}, "handler", "lowercase RFC 1123 label"),
        (
            "runtime",
            {"scheduling": {"tolerations": [{"operator": "X"}]}},
            "scheduling.tolerations[0].operator",
            "",
        ),
        ("devices", {SPEC: {"selectors": [{}]}}, "spec.selectors[0].cel", "Required value"),
        ("devices", {SPEC: {"config": [{}]}}, "spec.config[0].opaque", "Required value"),
        (
            "request",
            {SPEC: {"devices": {"requests": [{"name": "a"}]}}},
            "spec.devices.requests[0]",
            "exactly one",
        ),
        (
            "request",
            {SPEC: {"devices": {"requests": [CAMERA, CAMERA]}}},
            "spec.devices.requests[1].name",
            "Duplicate value",
        ),
        (
            "request",
            {SPEC: {"devices": {"constraints": [{"requests": ["x"], "matchAttribute": "a/b"}]}}},
            "spec.devices.constraints[0].requests[0]",
            "must be the name of a request",
        ),
        (
            "request",
            {SPEC: {"devices": {"requests": [{**CAMERA, "exactly": {"deviceClassName": "a", "count": -1}}]}}},
            "spec.devices.requests[0].exactly.count",
            "must be greater than zero",
        ),
        *(
            ("devices", {SPEC: {"selectors": [{"cel": {"expression": text}}]}}, EXPRESSION, said)
            for text, said in (
                ("device.drive == 'a'", "compilation failed: ERROR: <input>:1:7: undefined field 'drive'"),
                ("device.driver", "must evaluate to bool or the unknown type, not string"),
                ("device.attributes.all(a, " * 4 + "a == 'b'))))", "too complex, exceeds cost limit"),
            )
        ),
        (
            "slice",
            {SPEC: {"devices": [{"name": "a", "allNodes": True}]}},
            "spec.devices[0]",
            "can only be set",
        ),
        ("slice", {SPEC: {"nodeName": None}}, "spec", "is required"),
        ("slice", {SPEC: {"allNodes": True}}, "spec", "multiple fields are set"),
        ("slice", {SPEC: {"devices": [{"name": "A"}]}}, "spec.devices[0].name", "lowercase RFC 1123 label"),
        (
            "taint",
            {SPEC: {"taint": {"effect": "PreferNoSchedule"}}},
            "spec.taint.effect",
            "Unsupported value",
        ),
    ],
)
def test_violations(what: str, change: Any, path: str, said: str) -> None:
    found = validate_create(made(what, change))
    assert path in [violation.path for violation in found], found
    assert any(said in violation.message for violation in found if violation.path == path), found


@pytest.mark.parametrize(
    ("what", "change", "path"),
    [
        ("volume", {SPEC: {"hostPath": {"path": "/other"}}}, "spec.persistentvolumesource"),
        ("volume", {SPEC: {"persistentVolumeReclaimPolicy": "Delete"}}, ""),
        ("volume", {SPEC: {"nodeAffinity": {"required": {"nodeSelectorTerms": [{}]}}}}, ""),
        ("claim", {SPEC: {"volumeName": "disk", "storageClassName": "slow"}}, ""),
        ("claim", {SPEC: {"accessModes": ["ReadOnlyMany"]}}, "spec"),
        ("claim", {SPEC: {"resources": {"requests": {"storage": "2Gi"}}}}, "spec"),
        ("class", {"provisioner": "other"}, "provisioner"),
        ("class", {"allowVolumeExpansion": True}, ""),
        ("attributes", {"parameters": {"a": "c"}}, "parameters"),
        ("runtime", {"handler": "other"}, "handler"),
        ("runtime", {"overhead": {"podFixed": {"cpu": "1"}}}, ""),
        ("lease", {SPEC: {"holderIdentity": "me"}}, ""),
        ("request", {SPEC: {"devices": {"requests": []}}}, "spec"),
        ("template", {"spec": {"spec": {"devices": {"requests": []}}}}, "spec"),
        ("slice", {SPEC: {"nodeName": "n2"}}, "spec.nodeName"),
        ("slice", {SPEC: {"devices": [{"name": "a"}]}}, ""),
        ("taint", {SPEC: {"taint": {"effect": "NoExecute"}}}, ""),
    ],
)
def test_updates(what: str, change: Any, path: str) -> None:
    assert [violation.path for violation in validate_update(made(what, change), made(what))] == (
        [path] if path else []
    )


def test_bound_claim_can_grow() -> None:
    old, new = made("claim"), made("claim", {SPEC: {"resources": {"requests": {"storage": "2Gi"}}}})
    for claim in (old, new):
        claim.status.phase = "Bound"
        claim.status.capacity["storage"].string = "1Gi"
    assert validate_update(new, old) == []
    (found,) = validate_update(old, new)
    assert found.path == "spec.resources.requests.storage"


@pytest.mark.parametrize(("field", "resource"), [("limits", "storage"), ("requests", "example.com/iops")])
def test_every_amount_of_a_claim_is_a_quantity(field: str, resource: str) -> None:
    """A gRPC client can send any text. In JSON, the decoder rejects it."""
    claim = made("claim")
    amount = getattr(claim.spec.resources, field)[resource]
    amount.string = "plenty"
    assert [found.path for found in validate_create(claim)] == [f"spec.resources.{field}[{resource}]"]
    # Kubernetes checks only the syntax of these.
    amount.string = "-1"
    assert validate_create(claim) == []


def test_reserved_claim_needs_an_allocation() -> None:
    old, new = made("request"), made("request")
    new.status.reservedFor.add(resource="pods", name="a", uid="u")
    assert [found.path for found in validate_status_update(new, old)] == ["status.reservedFor"]
    new.status.allocation.devices.results.add(request="cam", driver="d", pool="p", device="video0")
    assert validate_status_update(new, old) == []
    changed = made("request")
    changed.status.allocation.devices.results.add(request="cam", driver="d", pool="p", device="video1")
    assert [found.path for found in validate_status_update(changed, new)] == ["status.allocation"]


def test_device_taint_gets_time_added() -> None:
    old = made("taint")
    assert old.spec.taint.timeAdded.seconds == 10**9
    same = made("taint")
    same.spec.taint.ClearField("timeAdded")
    assert prepare_update(same, old, subresource="", now_ns=2 * 10**18).spec.taint.timeAdded.seconds == 10**9
    same.spec.taint.effect = "NoExecute"
    assert (
        prepare_update(same, old, subresource="", now_ns=2 * 10**18).spec.taint.timeAdded.seconds == 2 * 10**9
    )


def test_a_stored_selector_that_does_not_compile_blocks_no_other_change() -> None:
    broken = {SPEC: {"selectors": [{"cel": {"expression": "("}}]}}
    assert validate_update(made("devices", broken), made("devices")) != []
    assert validate_update(made("devices", broken), made("devices", broken)) == []


@pytest.mark.parametrize(
    ("request_name", "address", "path"),
    [
        ("cam", "10.9.8.7/24", ""),
        ("other", "10.9.8.7/24", "status.allocation.devices.results[0].request"),
        ("cam", "10.9.8.7", "status.devices[0].networkData.ips[0]"),
    ],
)
def test_the_status_of_a_resource_claim(request_name: str, address: str, path: str) -> None:
    new = made("request")
    device = {"driver": "a.b", "pool": "p", "device": "d"}
    new.status.allocation.devices.results.add(request=request_name, **device)
    new.status.devices.add(networkData={"ips": [address]}, **device)
    found = validate_status_update(new, made("request"))
    assert [violation.path for violation in found] == ([path] if path else [])
