"""Published ports and start order beside the proxy for Ingresses, across reboots and a master's restart."""

from collections.abc import Iterator

import pytest

from orchestra.objects.workloads.jobs import REPLACE_INTERRUPTED
from scripts.harness.network import CENTRE
from tests.integration.clusters import PATIENT
from tests.integration.features.published_ports.test_published_ports import (
    Cluster,
    Manifest,
    deployment,
    headless,
    published,
)
from tests.integration.netns_cluster import until
from tests.needs import needs, needs_pod_network

pytestmark = [needs_pod_network, needs("haproxy")]

INGRESS = {
    "apiVersion": "networking.k8s.io/v1",
    "kind": "Ingress",
    "metadata": {"name": "site"},
    "spec": {"defaultBackend": {"service": {"name": "web", "port": {"number": 7000}}}},
}


def job(name: str, after: str) -> Manifest:
    """A server that waits for a Deployment, in the form of a Compose service without a restart policy."""
    template = deployment(name, after, after=after)["spec"]["template"]
    template["spec"]["restartPolicy"] = "Never"
    metadata = {"name": name, "annotations": {REPLACE_INTERRUPTED: "true"}}
    spec = {"backoffLimit": 0, "template": template}
    return {"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": spec}


@pytest.fixture
def lan(tmp_path) -> Iterator[Cluster]:
    with Cluster(tmp_path, ("m", "a")) as found:
        found.start_master(PATIENT)
        yield found
        found.cut_power("a")


def test_the_first_owner_keeps_port_80_across_reboots(lan: Cluster) -> None:
    node = lan.network.address("a")

    def reboot() -> None:
        lan.cut_power("a")
        lan.run("a", "nft", "flush", "ruleset")
        lan.start_agent("a")
        assert lan.answers(CENTRE, node, 7000)

    lan.apply(
        headless("db"),
        deployment("db"),
        job("web", "db"),
        published("web", 7000, app="web"),
        published("http", 80),
    )
    lan.start_agent("a")
    assert lan.answers(CENTRE, node, 7000)
    # The agent saves the Services at intervals, and knows only the saved ones after a reboot.
    saved = lan.directory / "a/kept/routes"
    until(lambda: saved.exists() and b"tcp-80" in saved.read_bytes(), bool)
    lan.apply(INGRESS)
    until(lambda: lan.events("a"), lambda text: "port 80: the Service default/http publishes it" in text)
    reboot()
    assert lan.answers(CENTRE, node, 80)

    lan.orchestra("m", "delete", "service", "http")
    until(lambda: lan.events("a"), lambda text: "serves port 80" in text)
    lan.apply(published("http", 80))
    lan.condition("http", "False", "the proxy for Ingresses has it")
    reboot()
    assert not lan.client_seen(CENTRE, node, 80)

    # The new leader has no reports, so the agent has to repeat its own.
    lan.stop("m")
    # `start_master` waits for a line in this log.
    (lan.directory / "m.log").unlink()
    lan.start_master(PATIENT)
    lan.orchestra("m", "delete", "ingress", "site")
    lan.condition("http", "True")
    assert lan.answers(CENTRE, node, 80)
