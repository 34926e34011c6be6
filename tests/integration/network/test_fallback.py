"""Nodes without a pod network: `a` and `b` of an ordinary user, `h` of root.

The node `r` has one. So has `u`, whose ordinary user has subordinate ids, for pods that ask for it.
"""

import re
import signal
from collections.abc import Iterator

import pytest

from tests.integration.clusters import PATIENT
from tests.integration.netns_cluster import until
from tests.integration.network.lan import Lan, pod, service
from tests.needs import needs, needs_pod_network

pytestmark = [
    needs_pod_network,
    needs("newuidmap", "slirp4netns"),
]
NODES = ("a", "b", "h", "r")
_ASK = """
import os, socket, sys
for target in sys.argv[1:]:
    try: print(socket.create_connection(os.path.expandvars(target).split(":"), 3).recv(100).decode().partition(" ")[0])
    except OSError as error: print(error)
"""


@pytest.fixture(scope="module")
def lan(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lan]:
    """Each node runs the pod `on-NODE`."""
    with Lan(tmp_path_factory.mktemp("lan"), ("m", "u", *NODES)) as found:
        found.start_master(PATIENT)
        found.start_agent("a", "--stop-pods", root=False)
        found.start_agent("b", "--stop-pods", root=False)
        found.start_agent("h", "--stop-pods", "--network=host")
        found.start_agent("r", "--stop-pods")
        found.start_agent("u", "--stop-pods", root=False, equipped=True)
        found.wait_for_nodes(len(NODES) + 1)
        found.apply(
            service("backend", "b", 8080),
            service("low", "b", 80),
            service("rooted", "r", 8081, type="NodePort"),
        )
        until(lambda: found.events("rooted"), lambda seen: seen.count("serves port") == 4)
        found.apply(*(pod(f"on-{node}", node, node) for node in NODES))
        found.orchestra("m", "wait", "--for=condition=Ready", "--timeout=120s", "pods", "--all")
        yield found


def reaches(lan: Lan, client: str, server: str, *targets: str) -> None:
    """Waits until one pod finds another at each HOST:PORT."""
    until(
        lambda: lan.orchestra("m", "exec", client, "--", "python3", "-c", _ASK, *targets).splitlines(),
        lambda answers: answers == [server] * len(targets),
    )


@pytest.mark.parametrize("client", ["on-a", "on-b", "on-h", "on-r"])
def test_a_pod_is_reached_by_address_by_name_and_by_variables_also_by_itself(lan: Lan, client: str) -> None:
    status = lan.get("m", "pod", "on-b")["status"]
    address = f"{status['podIP']}:{status['containerStatuses'][0]['ports'][0]['hostPort']}"
    names = (f"backend{end}:8080" for end in ("", ".default", ".default.svc", ".default.svc.cluster.local"))
    variables = ("$BACKEND_SERVICE_HOST:8080", "$LOW_SERVICE_HOST:$LOW_SERVICE_PORT")
    reaches(lan, client, "on-b", address, *names, *variables)


def test_the_host_reaches_a_service_where_the_event_says(lan: Lan) -> None:
    found = re.search(r"node a .* 80/TCP at (\S+):18080.*only root may listen", lan.events("low"))
    assert found
    until(lambda: lan.greeting(found[1], 18080, "a")[0], lambda seen: seen == "on-b")


def test_names_come_and_go_in_running_pods_also_after_a_restart_of_the_agent(lan: Lan) -> None:
    lan.stop("a", signal.SIGKILL)
    lan.start_agent("a", "--stop-pods", root=False)
    lan.apply(service("late", "b", 8082), service("headless", "b", 8080, clusterIP="None"))
    port = lan.get("m", "pod", "on-b")["status"]["containerStatuses"][0]["ports"][0]["hostPort"]
    for client in ("on-a", "on-h"):
        reaches(lan, client, "on-b", "late:8082", f"headless:{port}", "$LOW_SERVICE_HOST:$LOW_SERVICE_PORT")
    lan.orchestra("m", "delete", "service", "late")
    until(
        lambda: lan.orchestra("m", "exec", "on-a", "--", "cat", "/etc/hosts"),
        lambda found: "late" not in found,
    )


def test_a_pod_gets_its_fixed_port_although_a_service_has_it(lan: Lan) -> None:
    lan.apply(service("rival", "b", 8083))
    reaches(lan, "on-a", "on-b", "rival:8083")
    ports, env = [{"name": "main", "containerPort": 8083}], [{"name": "PORT", "value": "8083"}]
    lan.apply(pod("fixed", "a", "fixed", ports=ports, env=env), service("fixed-port", "fixed", 8084))
    reaches(lan, "on-b", "fixed", "fixed-port:8084", f"{lan.network.address('a')}:8083")


def test_a_pod_with_an_address_of_its_own_is_reached_through_a_node_port(lan: Lan) -> None:
    assert lan.get("m", "pod", "on-r")["status"]["podIP"] != lan.network.address("r")
    reaches(lan, "on-a", "on-r", "rooted:8081", f"{lan.network.address('a')}:$ROOTED_SERVICE_PORT")
    lan.apply(service("inner", "r", 8085))
    until(lambda: lan.events("inner"), lambda found: "Give the Service the type NodePort" in found)


def test_an_ordinary_users_pod_network_reaches_other_machines_through_the_tunnel(lan: Lan) -> None:
    inside = pod("inside", "u", "inside", ports=[{"name": "main", "containerPort": 80}])
    inside["spec"]["securityContext"] = {"sysctls": [{"name": "net.ipv4.tcp_syncookies", "value": "1"}]}
    lan.apply(service("inside", "inside", 8085, type="NodePort"), inside, pod("beside", "u", "beside"))
    lan.orchestra("m", "wait", "--for=condition=Ready", "--timeout=120s", "pod/inside", "pod/beside")
    here, there = (lan.get("m", "pod", name)["status"]["podIP"] for name in ("inside", "on-r"))
    reaches(lan, "on-r", "inside", f"{here}:80", "inside:8085")
    reaches(lan, "inside", "on-r", f"{there}:8080", "rooted:8081")
    reaches(lan, "inside", "on-b", "backend:8080")
    reaches(lan, "beside", "on-r", "rooted:8081")
    reaches(lan, "on-a", "inside", "inside:8085")
    for node in ("u", "r"):
        conditions = {each["type"]: each for each in lan.get("m", "node", node)["status"]["conditions"]}
        assert conditions["PodNetwork"]["status"] == "True", conditions["PodNetwork"]
