"""Examples of the arbiter's decisions, and of the explanations for a degraded volume."""

from dataclasses import replace

import pytest

from orchestra.base.units import NS_PER_SECOND
from orchestra.features.drbd.control.arbiter import Change, Situation, decide, write_change
from orchestra.features.drbd.control.status import why_degraded
from orchestra.objects import volumes
from orchestra.objects.volumes.drbd import ALONE, HANDOVER, IN_SYNC, LINKING, Mirror, write_mirror
from orchestra.objects.volumes.versions import version_of
from orchestra.pb import core, storage
from orchestra.pb.mirrors_v1_pb2 import MirrorReport as Report

MIRROR = Mirror(serial=7, state=IN_SYNC, link=3, peer="b", is_formatted=True)
CLAIM = core.ObjectReference(namespace="default", name="data")
LOST = 10 * NS_PER_SECOND


def report(condition=Report.BUSY, **fields):
    return Report(
        **{"serial": 7, "used_link": 3, "is_consistent": True, "port": 7100} | fields, condition=condition
    )


def situation(state=IN_SYNC, *, a=None, b=None, record=None, **fields):
    """Node a is the primary and b the peer. A node without a report has been lost for 10 s."""
    reports = {"a": a, "b": b}
    defaults = {"lost_for_ns": {node: LOST for node, each in reports.items() if each is None}}
    return Situation(
        mirror=replace(MIRROR, state=state, **(record or {})),
        primary="a",
        reports={node: each for node, each in reports.items() if each is not None},
        addresses={"a": "192.0.2.1", "b": "192.0.2.2"},
        **(defaults | fields),
    )


READY = report(Report.READY, used_link=2)


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        (situation(b=report()), (ALONE, 4, "b", "a")),
        (situation(b=report(disconnected_ms=0), lost_for_ns={"a": 3 * NS_PER_SECOND}), (ALONE, 4, "b", "a")),
        (situation(a=report(Report.FAILED), b=report()), (ALONE, 4, "b", "a")),
        (situation(a=report(Report.BROKEN)), (ALONE, 4, "a", "b")),
        (situation(ALONE, a=READY, b=READY), (LINKING, 3, "a", "b")),
        (situation(ALONE, a=READY, b=report(used_link=9)), (ALONE, 10, "a", "b")),
        (situation(LINKING, a=report(Report.SYNCED)), (IN_SYNC, 3, "a", "b")),
        (situation(ALONE, a=READY, candidates=["c"], replace_after_ns=LOST), (ALONE, 4, "a", "c")),
        (situation(a=report(Report.SYNCED), b=report(), wants_handover=True), (HANDOVER, 3, "a", "b")),
        (
            situation(HANDOVER, a=report(Report.RELEASED), b=report(), wants_handover=True),
            (IN_SYNC, 3, "b", "a"),
        ),
        (situation(HANDOVER, a=report(Report.RELEASED), b=report()), (IN_SYNC, 3, "a", "b")),
    ],
)
def test_the_next_state_link_primary_and_peer(given, expected):
    change = decide(given)
    assert (change.mirror.state, change.mirror.link, change.primary, change.mirror.peer) == expected
    assert change.mirror.serial == 8


@pytest.mark.parametrize(
    ("given", "why"),
    [
        (situation(a=report(Report.SYNCED), b=report()), ""),
        (situation(b=report(), lost_for_ns={"a": LOST - 1}), "node a is not connected"),
        (
            situation(b=report(disconnected_ms=0), lost_for_ns={"a": 3 * NS_PER_SECOND - 1}),
            "node a is not connected",
        ),
        (situation(LINKING, b=report()), "cannot fail over: the copy on node b is out of date"),
        (situation(b=report(is_consistent=False)), "cannot fail over: the copy on node b is unusable"),
        (situation(b=report(used_link=0)), "cannot fail over: the copy on node b is unusable"),
        (situation(ALONE, b=report(used_link=2)), "orchestra volume restore -n default data replica --to b"),
        (situation(), "node b, which has the other copy, is not connected"),
        (situation(b=report(), why_no_failover="a reason"), "cannot fail over: a reason"),
        (situation(a=report(Report.SYNCED), b=report(is_consistent=False)), "the copy on node b is unusable"),
        (
            situation(a=report(Report.SYNCED), b=report(serial=6), unchanged_for_ns=20 * NS_PER_SECOND),
            "node b, which has not reported on its copy",
        ),
        (situation(b=report(), restored_ns=5), "node a may have newer data"),
        (situation(ALONE, a=READY, candidates=["c"]), "node b, which has the second copy, is not connected"),
        (situation(LINKING, a=report(synced_percent=40), b=report()), "resynchronizing node b (40%)"),
        (situation(LINKING, a=report(), b=report(problem="no space")), "node b: no space"),
        (situation(ALONE, a=READY, b=READY, record={"attempts": 1}), "connecting to node b"),
    ],
)
def test_the_arbiter_waits_and_the_status_says_why(given, why):
    assert decide(given) is None
    assert why in why_degraded(given, CLAIM)
    assert bool(why) == bool(why_degraded(given, CLAIM))


def test_a_report_about_another_record_counts_for_nothing():
    given = situation(LINKING, a=report(Report.SYNCED, serial=6), b=report())
    assert decide(given) is None
    assert why_degraded(given, CLAIM) is None


def test_a_confirmed_record_is_newer_than_a_failover_that_only_a_former_peer_knows():
    def version_after(change):
        volume = storage.PersistentVolume(metadata={"name": "v"})
        volume.metadata.annotations[volumes.PROVISIONED_BY] = volumes.PROVISIONER
        volumes.set_home(volume, "volumes", as_csi=False)
        volumes.set_node(volume, "a")
        write_mirror(volume, MIRROR)
        write_change(volume, change)
        return version_of(volume)

    failover = decide(situation(b=report()))
    confirmation = decide(situation(a=report(Report.SYNCED), b=report(), restored_ns=5))
    assert confirmation == Change(replace(MIRROR, serial=8, confirmed_restore_ns=5), "a")
    assert version_after(confirmation) > version_after(failover) > version_after(Change(MIRROR, "a"))
