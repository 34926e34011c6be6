"""Which endpoints get a Service's connections: by their conditions, and by topology hints."""

import pytest

from orchestra.objects.workloads.scale_to_zero import WAKES
from orchestra.pb import core, discovery
from orchestra_agent.features.load_balancers.candidates import is_candidate, weight
from orchestra_agent.network.services.endpoints import endpoints_of

PORT = core.ServicePort(port=80)
CONDITIONS = {
    "ready": {"ready": True, "serving": True, "terminating": False},
    "unready": {"ready": False, "serving": False, "terminating": False},
    "serving": {"ready": False, "serving": True, "terminating": True},
    "failing": {"ready": False, "serving": False, "terminating": True},
    # What publishNotReadyAddresses makes of the one before.
    "published": {"ready": True, "serving": False, "terminating": True},
}


def slices(*states: str) -> list[discovery.EndpointSlice]:
    """The endpoint number N, counted from 1, has the address 10.0.0.N and is on the node nN."""
    endpoints = [
        {"addresses": [f"10.0.0.{number}"], "nodeName": f"n{number}", "conditions": CONDITIONS[state]}
        for number, state in enumerate(states, 1)
    ]
    return [discovery.EndpointSlice(addressType="IPv4", ports=[{"port": 80}], endpoints=endpoints)]


def chosen(listed: list[discovery.EndpointSlice], **options) -> set[int]:
    """Returns the numbers of the endpoints that the node n1 uses."""
    return {int(each.host.rpartition(".")[2]) for each in endpoints_of(PORT, listed, "n1", **options)}


@pytest.mark.parametrize(
    ("states", "for_cluster", "for_local"),
    [
        (("ready", "serving"), {1}, {1}),
        (("serving", "ready"), {2}, {1}),
        (("serving", "unready", "serving"), {1, 3}, {1}),
        (("failing", "serving"), {2}, set()),
        (("failing", "unready"), set(), set()),
        (("published", "ready"), {1, 2}, {1}),
    ],
)
def test_terminating_endpoints_serve_while_no_ready_one_can(states, for_cluster, for_local):
    assert chosen(slices(*states)) == for_cluster
    assert chosen(slices(*states), local_only=True) == for_local


def test_stored_slices_prefer_an_unready_endpoint_to_one_that_has_probably_ended():
    assert chosen(slices("serving", "unready"), offline=True) == {2}


def test_a_service_that_wakes_holds_connections_rather_than_use_a_terminating_pod():
    listed = slices("serving", "published")
    listed[0].metadata.annotations[WAKES] = "true"
    assert chosen(listed) == set()


def test_hints_do_not_narrow_local_or_terminating_endpoints():
    def hinted(*states):
        listed = slices(*states)
        for endpoint, zone in zip(listed[0].endpoints, "ab", strict=True):
            endpoint.nodeName = "n1"
            endpoint.hints.forZones.add(name=zone)
        return listed

    assert chosen(hinted("ready", "ready"), zone="b") == {2}
    assert chosen(hinted("ready", "ready"), zone="c") == {1, 2}
    assert chosen(hinted("ready", "ready"), zone="b", local_only=True) == {1, 2}
    assert chosen(hinted("serving", "serving"), zone="b") == {1, 2}


def test_a_terminating_pod_fails_the_health_check_and_keeps_the_address_only_as_the_last_one():
    service = core.Service(spec={"externalTrafficPolicy": "Local", "ports": [PORT]})
    assert [weight(slices(state), "n1") for state in ("ready", "serving")] == [1, 0]
    assert is_candidate(service, slices("serving", "unready"), "n1")
    assert not is_candidate(service, slices("serving", "ready"), "n1")
    assert not is_candidate(service, slices("failing", "serving"), "n1")
