import json
from dataclasses import replace

from orchestra.features.chaos.engine.health import ClusterState, covered_for, starting, unrecovered
from orchestra.features.chaos.engine.rehearsal_report import ASCII, UNICODE, WIDTH, report_json, report_text
from orchestra.features.chaos.engine.turns import (
    Downtime,
    PodOutages,
    RehearsalResult,
    Settings,
    Turn,
    may_recover_alone,
    shifted,
    verdicts_of,
    without_ready_pods,
)
from orchestra.features.chaos.engine.weaknesses import weaknesses_of
from orchestra.objects import volumes
from orchestra.objects.pods.readiness import NODE_NOT_READY
from orchestra.objects.probe_traffic import Outage
from orchestra.objects.temporary_replicas import NODE_SILENT, STANDS_IN_FOR, mark_replaceable
from orchestra.pb.api_v1_pb2 import ClusterMember
from tests.unit.features.chaos.clusters import node, pod, web, web_with_claim

WEB = "default/deployment/web"


def turn(name, *outages, is_excused=False, key=WEB, **fields):
    downtime = Downtime(tuple(Outage(*each) for each in outages), "http://web:80/", is_excused=is_excused)
    return Turn(name, returned=8, finished=12, downtimes={key: downtime}, **fields)


def result_of(inventory, *turns, max_gap=2):
    verdicts = verdicts_of(ClusterState.of(inventory), weaknesses_of(inventory), turns, max_gap)
    return RehearsalResult(Settings("default", max_gap=max_gap), turns, verdicts)


def test_the_report():
    turns = (turn("n1", (0, 4)), turn("n2", spares_master=True), Turn("n3", "it is not ready"))
    result = result_of(web("n1"), *turns)
    assert report_text(result, ASCII).splitlines() == [
        "                          0 s                             12 s",
        "n1                        ========================             away 8.0 s",
        "  deployment/web          ############------------------------ down 4.0 s",
        "n2                        ========================             away 8.0 s",
        "  1 application           ------------------------------------ no outage",
        "n3                        skipped",
        "",
        "FAIL  deployment/web: unavailable for 4.0 s without node n1",
        "      It has only one replica.",
        "      Fix: Run `orchestra scale deployment/web --replicas=2`.",
        "      Measured by http://web:80/",
        "",
        "The loss of the master on n2 was not rehearsed, because the quorum needs it.",
        "Node n3 was skipped: it is not ready",
        "FAILED: 1 of 1 applications (2 of 3 nodes taken away, --max-gap=2s).",
    ]
    assert json.loads(json.dumps(report_json(result)))["nodes"][0]["applications"][WEB]["outages"] == [[0, 4]]


def test_the_timeline_fits_whatever_the_names():
    result = result_of(web("n1", "n2"), turn("n" * 63, (0, 12), (12, 12), key=f"default/pod/{'p' * 99}"))
    timeline = report_text(result, UNICODE).partition("\n\n")[0]
    assert "until it returned" in timeline
    assert max(map(len, timeline.splitlines())) <= WIDTH


def test_what_passes():
    spread = web("n1", "n2")
    assert result_of(spread, turn("n1", (0, 1.5))).passed
    assert result_of(spread, turn("n1", (0, 9), is_excused=True)).passed
    assert not result_of(spread, turn("n1", (0, 9)), max_gap=600).passed
    assert not result_of(spread, turn("n1", unrecovered={"node/n1": "is not ready"})).passed
    assert not result_of(spread, Turn("n1", "skipped")).passed
    assert not result_of(replace(spread, pods=[]), turn("n1")).passed


def test_a_weakness_without_an_outage_is_reported_and_so_is_a_skipped_node():
    result = result_of(web("n1", "n2", containers=[{"name": "a"}]), turn("n1"), Turn("n2", "skipped"))
    assert result.passed
    assert "PASSED, but 1 of 1 applications were not fully tested" in report_text(result, ASCII)
    assert "WEAK  deployment/web: not tested without its node n2\n      It has no readiness" in report_text(
        result, ASCII
    )


def test_a_pod_on_the_absent_node_counts_as_lost_before_the_masters_notice():
    before = ClusterState.of(web("n1"))
    assert without_ready_pods(before, before, "n1") == {WEB}
    assert not without_ready_pods(before, before, "n2")
    outages = PodOutages()
    for time, down in enumerate([{WEB}, {WEB}, set(), {WEB}]):
        outages.add(time, down)
    assert outages.of(WEB, 9) == ((0, 2), (3, 9))


def test_outages_before_the_fault_do_not_count():
    assert shifted([Outage(0, 1), Outage(1.5, 6)], 2) == ((0, 4),)


def test_a_node_stays_away_only_for_what_may_recover_without_it():
    def may_recover(inventory, *others, is_replaceable=False):
        status = inventory.pods[0].status
        status.conditions[0].status = "False"
        status.conditions[0].reason = NODE_NOT_READY
        if is_replaceable:
            mark_replaceable(status, NODE_SILENT, 0)
        inventory = replace(inventory, pods=[*inventory.pods, *others])
        return may_recover_alone(ClusterState.of(inventory).applications[WEB], inventory, "n1")

    unschedulable = pod("b", "", is_ready=False)
    unschedulable.status.conditions.add(type="PodScheduled", status="False", message="no node fits")
    assert not may_recover(web_with_claim("n1"))
    assert may_recover(web_with_claim("n1", annotations={volumes.MIRROR: "{}"}))
    assert may_recover(web("n1"), is_replaceable=True)
    assert may_recover(web("n1"), pod("b", "n2", is_ready=False))
    assert not may_recover(web("n1"), unschedulable, is_replaceable=True)


def test_recovery_is_measured_against_the_state_before():
    before = ClusterState.of(web("n1", "n2"), [ClusterMember(name="m1", active=True)])
    broken = replace(web("n1", "n2"), nodes=[node("n1"), node("n2", is_ready=False), node("n3")])
    now = ClusterState.of(replace(broken, pods=broken.pods[:1]), [ClusterMember(name="m1", active=False)])
    assert unrecovered(before, now) == {
        "node/n2": "is not ready",
        "master/m1": "does not answer",
        WEB: "has 1 of 2 pods ready",
    }
    assert not unrecovered(now, now)
    assert not unrecovered(before, ClusterState.of(web("n1"), before.masters))


def test_a_temporary_replica_is_no_recovery_and_delays_only_the_turn_that_it_would_falsify():
    temporary = pod("b", "n2", annotations={STANDS_IN_FOR: "a"})
    returning = ClusterState.of(replace(web("n1"), pods=[pod("a", "n1", is_ready=False), temporary]))
    assert unrecovered(ClusterState.of(web("n1")), returning) == starting(returning) != {}
    flapping = ClusterState.of(replace(web("n1"), pods=[pod("a", "n1"), temporary]))
    assert not starting(flapping)
    assert covered_for("n1", flapping) == {WEB: "still has a temporary replica"}
    assert not covered_for("n2", flapping)
