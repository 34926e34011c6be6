"""When `up -d` stops waiting for the applications of a restarted cluster."""

import pytest

from orchestra.base.errors import OrchestraError
from orchestra.cli.local.stored_applications import ApplicationWait
from orchestra.pb.insight_v1_pb2 import BAD, BUSY, WELL, Card

STARTING = (BUSY, "NotReady")
CRASHED = (BAD, "CrashLoopBackOff")
READY_AGAIN = (BAD, "Restarting")
READY = (WELL, "")


def card(name, timeline, second, kind):
    state, status = timeline[max(since for since in timeline if since <= second)]
    pods = [{"state": state, "status": status}]
    return Card(key=name, ref={"kind": kind, "name": name}, state=state, pods=pods, compose_service=name)


def outcome(web, database, timeout=0, database_kind="Deployment"):
    """Plays two timelines, which map a second to the state from then on."""
    wait = ApplicationWait(timeout)
    for second in range(1000):
        cards = [card("web", web, second, "Deployment"), card("db", database, second, database_kind)]
        try:
            if not wait.observe(cards, second):
                return "ready", second
        except OrchestraError as error:
            return str(error).split()[0], second
    return None


@pytest.mark.parametrize("kind", ["Deployment", "Job"])
def test_it_waits_for_the_next_restart_after_a_slow_database(kind):
    assert outcome({0: CRASHED, 70: READY_AGAIN}, {0: STARTING, 31: READY}, 0, kind) == ("ready", 75)


def test_it_soon_gives_up_on_an_application_that_keeps_crashing():
    web = {0: READY_AGAIN, 3: CRASHED, 14: READY_AGAIN, 17: CRASHED}
    assert outcome(web, {0: READY}) == ("deployment/web", 17)
    assert outcome(web, {0: READY}, timeout=300) == ("deployment/web", 301)


def test_it_gives_a_starting_application_two_minutes():
    assert outcome({0: READY}, {0: STARTING}) == ("deployment/db", 121)


@pytest.mark.parametrize("state", [STARTING, CRASHED])
def test_a_job_alone_is_not_waited_for(state):
    assert outcome({0: READY}, {0: state}, database_kind="Job") == ("ready", 0)
