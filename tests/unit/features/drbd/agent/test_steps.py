"""Examples of a node's next action and condition. tests/simulation/mirrors checks how they work together."""

from dataclasses import replace

import pytest

from orchestra.objects.volumes.drbd import ALONE, HANDOVER, IN_SYNC, LINKING, Mirror
from orchestra.pb.mirrors_v1_pb2 import MirrorReport as Report
from orchestra_agent.features.drbd.status import Device
from orchestra_agent.features.drbd.steps import (
    Action,
    CopyLabel,
    NodeView,
    condition,
    is_half_configured,
    next_action,
)

SYNCED = Device("Connected", True, "UpToDate", "UpToDate")
SECONDARY = replace(SYNCED, is_primary=False)
BLOCKED = Device("WFConnection", True, "UpToDate", is_suspended=True)
REBOOTED = Device(disk="Consistent")


def view(node, state, device, *, link=3, record=None, **fields):
    """Node a is the primary and b the peer. Their copies were last connected in link 3."""
    mirror = replace(Mirror(state=state, link=link, peer="b", is_formatted=True), **(record or {}))
    defaults = {
        "is_current": True,
        "label": CopyLabel(created_link=1, used_link=3),
        "is_mounted": device is not None and device.is_primary,
        "detaches_on_error": state == LINKING,
    }
    return NodeView(node=node, mirror=mirror, primary="a", device=device, **(defaults | fields))


@pytest.mark.parametrize(
    ("given", "action"),
    [
        (view("a", ALONE, BLOCKED, link=4), Action.DISCONNECT),
        (view("a", ALONE, replace(BLOCKED, connection="StandAlone"), link=4), Action.RESUME),
        (view("a", ALONE, SECONDARY, link=4), Action.DISCONNECT),
        (view("a", ALONE, REBOOTED, link=4), Action.PROMOTE_ALONE),
        (view("a", IN_SYNC, replace(SYNCED, peer_disk="Inconsistent")), Action.SUSPEND),
        (view("a", HANDOVER, SYNCED), Action.UNMOUNT),
        (view("a", HANDOVER, SYNCED, is_mounted=False), Action.DEMOTE),
        (view("b", ALONE, BLOCKED, link=4), Action.TAKE_DOWN),
        (view("b", LINKING, REBOOTED, link=4), Action.CONNECT),
        (view("b", ALONE, None, link=4, label=None), Action.CREATE),
        (view("b", ALONE, None, link=4, record={"peer_since_link": 4}), Action.DISCARD),
        (view("c", IN_SYNC, None), Action.DISCARD),
        (view("c", ALONE, None, record={"superseded": ["c"]}), Action.SET_ASIDE),
        (
            view("a", ALONE, Device(disk="Inconsistent"), link=4, record={"forced_link": 4}),
            Action.PROMOTE_BY_FORCE,
        ),
    ],
)
def test_the_next_action(given, action):
    assert next_action(given) is action


@pytest.mark.parametrize(
    ("given", "reported"),
    [
        pytest.param(view("a", IN_SYNC, SYNCED), Report.SYNCED, id="healthy"),
        pytest.param(view("a", IN_SYNC, BLOCKED), Report.BROKEN, id="blocked"),
        pytest.param(view("a", LINKING, BLOCKED), Report.BROKEN, id="the store may say in-sync already"),
        pytest.param(view("a", IN_SYNC, REBOOTED), Report.BROKEN, id="rebooted primary"),
        pytest.param(view("b", LINKING, REBOOTED), Report.BROKEN, id="no second connection in a link"),
        pytest.param(
            view("a", ALONE, None, label=None), Report.FAILED, id="no empty copy on a wiped primary"
        ),
        pytest.param(view("a", HANDOVER, SECONDARY), Report.RELEASED, id="demoted"),
        pytest.param(view("b", ALONE, REBOOTED, link=4), Report.READY, id="ready"),
        pytest.param(view("c", ALONE, None), Report.BUSY, id="a former peer keeps its copy"),
    ],
)
def test_a_node_waits_and_reports(given, reported):
    assert next_action(given) is None
    assert condition(given) == reported


def test_a_restarted_peer_does_not_forget_that_its_disk_has_failed():
    failed = replace(SECONDARY, disk="Diskless")
    assert not is_half_configured(failed)
    assert next_action(view("b", IN_SYNC, failed)) is None
    assert is_half_configured(replace(failed, connection="StandAlone"))


def test_a_comparison_begins_only_when_a_current_record_allows_it():
    preparing = view("a", IN_SYNC, SYNCED, record={"wants_verification": True}, detaches_on_error=True)
    assert next_action(preparing) is None
    allowed = replace(preparing, mirror=replace(preparing.mirror, may_verify=True))
    assert next_action(allowed) is Action.VERIFY
    assert next_action(replace(allowed, is_current=False)) is None


def test_a_restarted_peer_stays_prepared_until_it_has_a_current_record():
    restarted = view("b", IN_SYNC, SECONDARY, detaches_on_error=None)
    assert next_action(replace(restarted, is_current=False)) is None
    assert next_action(restarted) is Action.MARK_ON_ERROR


def test_a_disk_error_detaches_the_disk_while_drbd_would_ignore_it():
    verifying = {"wants_verification": True, "may_verify": True}
    assert next_action(view("a", IN_SYNC, SYNCED, record=verifying)) is Action.DETACH_ON_ERROR
    assert next_action(view("a", IN_SYNC, SYNCED, record=verifying, detaches_on_error=True)) is Action.VERIFY
    assert next_action(view("b", IN_SYNC, replace(SECONDARY, connection="VerifyT"))) is Action.DETACH_ON_ERROR
    assert (
        next_action(view("b", LINKING, REBOOTED, link=4, detaches_on_error=False)) is Action.DETACH_ON_ERROR
    )
    for before in (True, None):
        assert next_action(view("a", IN_SYNC, SYNCED, detaches_on_error=before)) is Action.MARK_ON_ERROR


def test_the_peer_connects_after_a_comparison_only_when_it_has_kept_the_differences() -> None:
    given = view("b", LINKING, replace(REBOOTED, out_of_sync_bytes=4096), link=5, record={"compared_link": 3})
    assert next_action(given) is Action.KEEP_DIFFERENCES
    assert next_action(replace(given, kept_link=3)) is Action.CONNECT
    assert next_action(replace(given, device=REBOOTED)) is Action.CONNECT
    assert next_action(replace(given, label=CopyLabel(1, used_link=4))) is Action.CONNECT
