"""The decisions of the agent's CSI code that need no driver."""

import contextlib
from typing import Any

import pytest

from orchestra.aio.rpc.contract import Code
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core, storage
from orchestra.pb import csi_v1_pb2 as csi
from orchestra_agent.volumes.csi import expansion_plan, node_info, specs
from orchestra_agent.volumes.csi.context import VolumesInUse
from orchestra_agent.volumes.csi.driver import DriverError
from orchestra_agent.volumes.csi.expansion_plan import Expansion, plan_expansion
from orchestra_agent.volumes.csi.specs import Capability, Target, VolumeSpec
from orchestra_agent.volumes.csi.state import Mount, Presence

_FINAL = DriverError(Code.INTERNAL, "")
_UNCERTAIN = DriverError(Code.DEADLINE_EXCEEDED, "")
_UNSENT = DriverError(Code.UNAVAILABLE, "", was_sent=False)


def _spec(**fields: Any) -> VolumeSpec:
    return VolumeSpec(Target("uid", "pv"), "driver", "handle", **fields)


@pytest.mark.parametrize(
    ("is_restored", "outcomes", "expected"),
    [
        (False, [_UNSENT], Presence.ABSENT),
        (False, [_UNCERTAIN, _UNSENT], Presence.UNCERTAIN),
        (False, [_UNCERTAIN, _FINAL], Presence.ABSENT),
        (False, [_UNCERTAIN, None], Presence.PRESENT),
        # A failed republish leaves the volume mounted.
        (False, [None, _FINAL], Presence.PRESENT),
        # The previous agent may have mounted the volume, whatever the driver says about a new attempt.
        (True, [_FINAL], Presence.UNCERTAIN),
    ],
)
def test_what_a_calls_outcome_proves(
    is_restored: bool, outcomes: list[DriverError | None], expected: Presence
) -> None:
    mount = Mount.from_earlier_agent() if is_restored else Mount()
    for error in outcomes:
        with contextlib.suppress(DriverError), mount.creating():
            if error is not None:
                raise error
    assert mount.presence is expected


@pytest.mark.parametrize(
    ("mode", "capabilities", "expected"),
    [
        ("ReadWriteOncePod", [], "SINGLE_NODE_WRITER"),
        ("ReadWriteOncePod", [Capability.SINGLE_NODE_MULTI_WRITER], "SINGLE_NODE_SINGLE_WRITER"),
        ("ReadWriteOnce", [Capability.SINGLE_NODE_MULTI_WRITER], "SINGLE_NODE_MULTI_WRITER"),
        ("ReadOnlyMany", [], "MULTI_NODE_READER_ONLY"),
        ("ReadWriteMany", [], "MULTI_NODE_MULTI_WRITER"),
    ],
)
def test_access_modes(mode: str, capabilities: list[int], expected: str) -> None:
    capability = specs.volume_capability(_spec(access_modes=[mode]), capabilities)
    assert csi.VolumeCapability.AccessMode.Mode.Name(capability.access_mode.mode) == expected


@pytest.mark.parametrize(
    ("policy", "fields", "expected"),
    [
        ("", {"fs_type": "ext4"}, True),
        ("", {}, False),
        ("", {"fs_type": "nfs", "access_modes": ["ReadWriteMany"]}, False),
        ("File", {"access_modes": ["ReadWriteMany"]}, True),
        ("File", {"is_read_only": True}, False),
        ("None", {"fs_type": "ext4"}, False),
    ],
)
def test_fs_group_policies(policy: str, fields: dict[str, Any], expected: bool) -> None:
    csi_driver = storage.CSIDriver(spec={"fsGroupPolicy": policy})
    assert specs.needs_ownership_change(_spec(**fields), csi_driver, []) is expected


def test_a_driver_that_applies_fs_group_is_told_the_group() -> None:
    spec = _spec(fs_type="ext4")
    pod = core.Pod(spec={"securityContext": {"fsGroup": 0}})
    capabilities = [Capability.VOLUME_MOUNT_GROUP]
    assert specs.volume_capability(spec, capabilities, pod).mount.volume_mount_group == "0"
    assert not specs.volume_capability(spec, capabilities, core.Pod()).mount.volume_mount_group
    assert not specs.volume_capability(spec, [], pod).mount.volume_mount_group
    assert not specs.needs_ownership_change(spec, None, capabilities)


def test_an_inline_volume_needs_a_csi_driver_object_that_allows_it() -> None:
    inline = VolumeSpec(Target("uid", "data", is_inline=True), "driver", "handle")
    ephemeral_only = storage.CSIDriver(spec={"volumeLifecycleModes": ["Ephemeral"]})
    assert "no CSIDriver object" in specs.why_unsupported(inline, None)
    assert "only supports Persistent" in specs.why_unsupported(inline, storage.CSIDriver())
    assert "only supports Ephemeral" in specs.why_unsupported(_spec(), ephemeral_only)
    assert not specs.why_unsupported(inline, ephemeral_only)
    assert not specs.why_unsupported(_spec(), None)


def _size(amount: int) -> dict[str, Any]:
    return {"storage": {"string": str(amount)}} if amount else {}


def _claim(
    capacity: int, allocated: int = 0, status: str = "", conditions: str = "", mode: str = "ReadWriteOnce"
) -> storage.PersistentVolumeClaim:
    return storage.PersistentVolumeClaim(
        spec={"accessModes": [mode], "resources": {"requests": _size(20)}},
        status={
            "capacity": _size(capacity),
            "allocatedResources": _size(allocated),
            "allocatedResourceStatuses": {"storage": status} if status else {},
            "conditions": [{"type": each} for each in conditions.split()],
        },
    )


@pytest.mark.parametrize(
    ("claim", "expected"),
    [
        (_claim(10, 20, "NodeResizePending"), Expansion(20, 20)),
        (_claim(10, 20, "NodeResizeInProgress"), Expansion(20, 20)),
        (_claim(10, 20, "ControllerResizeInProgress"), None),
        (_claim(10, 20, "NodeResizeInfeasible"), None),
        # An old resizer sets only conditions.
        (_claim(10, conditions="Resizing"), None),
        (_claim(10, conditions="Resizing FileSystemResizePending"), Expansion(20, 20)),
        # The claim has grown since this node mounted the volume.
        (_claim(20, 20), None),
        (_claim(20, 20, mode="ReadWriteMany"), Expansion(20, 20, updates_claim=False)),
    ],
)
def test_when_a_node_expands_a_volume(
    claim: storage.PersistentVolumeClaim, expected: Expansion | None
) -> None:
    volume = storage.PersistentVolume(spec={"capacity": _size(20)})
    assert plan_expansion(claim, volume, size_on_node=10) == expected


def test_a_finished_expansion_keeps_other_conditions_and_a_later_expansion() -> None:
    claim = _claim(10, 20, "NodeResizeInProgress", "Resizing ModifyingVolume NodeResizeError")
    expansion_plan.mark_finished(claim, 20)
    assert claim == _claim(20, 20, conditions="ModifyingVolume")
    claim = _claim(10, 30, "ControllerResizeInProgress", "Resizing")
    expansion_plan.mark_finished(claim, 20)
    assert claim == _claim(20, 30, "ControllerResizeInProgress", "Resizing")


def test_each_session_needs_its_own_confirmation_of_a_volume_in_use() -> None:
    sent: list[wire.VolumesInUse] = []
    in_use = VolumesInUse(sent.append)
    in_use.restore("old")
    assert in_use.start_session().names == ["old"]
    assert [in_use.report("a"), in_use.report("b"), in_use.report("a")] == [1, 2, 1]
    in_use.remove("old")
    in_use.remove("unknown")
    assert in_use.start_session().names == ["a", "b"]
    assert in_use.report("a") == 4
    assert [(each.id, " ".join(each.names)) for each in sent] == [
        (1, "a old"),
        (2, "a b old"),
        (3, "a b"),
        (4, "a b"),
    ]


def test_a_driver_changes_only_its_own_entries() -> None:
    node = core.Node(metadata={"name": "n1", "uid": "1", "annotations": {node_info.NODE_IDS: "damaged"}})
    first = csi.NodeGetInfoResponse(node_id="one", max_volumes_per_node=1 << 40)
    second = csi.NodeGetInfoResponse(node_id="two", max_volumes_per_node=-1)
    csi_node = node_info.new_csi_node(node, "a", first)
    node_info.set_in_csi_node(csi_node, node, "b", second)
    assert [(each.name, each.allocatable.count) for each in csi_node.spec.drivers] == [
        ("a", 2**31 - 1),
        ("b", 0),
    ]
    node_info.remove_if_changed(csi_node, "b", second)
    node_info.remove_if_changed(csi_node, "a", second)
    assert [each.name for each in csi_node.spec.drivers] == ["b"]
    node_info.set_in_node(node, "a", first)
    node_info.set_in_node(node, "b", second)
    node_info.set_in_node(node, "a", None)
    assert node.metadata.annotations[node_info.NODE_IDS] == '{"b":"two"}'
