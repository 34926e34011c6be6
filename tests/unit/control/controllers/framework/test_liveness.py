"""The states of agents' connections."""

import pytest

from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.framework.liveness import Liveness
from orchestra.control.controllers.plans.node_shutdown import ShutdownDeadlines


def test_a_node_whose_agent_never_connected_has_no_state() -> None:
    assert Liveness().state("n1") is None


def test_connect_heartbeat_disconnect() -> None:
    liveness, called = Liveness(), []
    unsubscribe = liveness.subscribe(called.append)
    liveness.connected("n1", "i1", 10)
    liveness.heartbeat("n1", 20)
    state = liveness.state("n1")
    assert state is not None
    assert (state.connected, state.since_ns, state.last_message_ns) == (True, 10, 20)
    assert state.suspect_since_ns() is None
    liveness.disconnected("n1", None, 30)
    state = liveness.state("n1")
    assert state is not None
    assert (state.connected, state.suspect_since_ns()) == (False, 30)
    assert called == ["n1", "n1"]
    unsubscribe()
    liveness.connected("n1", "i2", 40)
    assert called == ["n1", "n1"]


def test_a_promised_restart_delays_the_loss() -> None:
    liveness = Liveness()
    liveness.connected("n1", "i1", 0)
    liveness.disconnected("n1", 5, 100)
    state = liveness.state("n1")
    assert state is not None
    assert state.suspect_since_ns() == 100 + 5 * NS_PER_SECOND


def test_the_end_of_a_replaced_connection_is_ignored() -> None:
    liveness = Liveness()
    liveness.connected("n1", "i1", 0)
    liveness.connected("n1", "i2", 1)
    liveness.disconnected("n1", None, 2, instance="i1")
    assert liveness.connected_count() == 1
    liveness.disconnected("n1", None, 3, instance="i2")
    assert liveness.connected_count() == 0


def test_forget_drops_disconnected_nodes_only() -> None:
    liveness = Liveness()
    liveness.connected("n1", "i1", 0)
    liveness.forget("n1")
    assert "n1" in liveness.nodes()
    liveness.disconnected("n1", None, 1)
    liveness.forget("n1")
    assert liveness.nodes() == {}


def test_a_failing_subscriber_does_not_stop_the_others() -> None:
    liveness, called = Liveness(), []

    def fail(node: str) -> None:
        raise RuntimeError(node)

    liveness.subscribe(fail)
    liveness.subscribe(called.append)
    liveness.connected("n1", "i1", 0)
    assert called == ["n1"]


def test_a_machine_that_shuts_down_counts_until_its_agent_disconnects() -> None:
    liveness, shutdown = Liveness(), ShutdownDeadlines(1, 2)
    liveness.shutting_down("n1", shutdown)
    assert liveness.state("n1") is None
    liveness.connected("n1", "a", 100)
    liveness.shutting_down("n1", shutdown)
    state = liveness.state("n1")
    assert state is not None
    assert (state.shutdown, state.suspect_since_ns()) == (shutdown, None)
    liveness.disconnected("n1", None, 200)
    state = liveness.state("n1")
    assert state is not None
    assert (state.shutdown, state.suspect_since_ns()) == (None, 200)


@pytest.mark.parametrize("has_other_node", [False, True])
def test_a_machine_that_reboots_is_waited_for_only_if_no_other_node_can_serve(has_other_node: bool) -> None:
    liveness = Liveness()
    for node in ("n1", "n2") if has_other_node else ("n1",):
        liveness.connected(node, "a", 0)
    liveness.shutting_down("n1", ShutdownDeadlines(1, 2))
    liveness.disconnected("n1", 60, 200)
    state = liveness.state("n1")
    assert state is not None
    assert (state.suspect_since_ns() == 200) == has_other_node
