"""`status`, `doctor` and `why` name an outside authentication server that is down, until it is back."""

import socket
import subprocess

from scripts.harness.network import CENTRE
from tests.integration.clusters import PATIENT
from tests.integration.features.ingress.test_ingress import ECHO, ingress
from tests.integration.netns_cluster import until
from tests.integration.network.lan import Lan, pod, service
from tests.needs import needs, needs_pod_network

pytestmark = [needs_pod_network, needs("haproxy")]
SERVER = "10.77.0.1"


def protected(host, url):
    made = ingress(host)
    made["metadata"]["annotations"] = {"nginx.ingress.kubernetes.io/auth-url": url}
    return made


def test_a_server_that_refuses_or_has_no_address(tmp_path):
    def output(*words):
        try:
            return lan.orchestra("m", *words)
        except subprocess.CalledProcessError as error:
            return error.output

    alias = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "sso"}}
    alias["spec"] = {"type": "ExternalName", "externalName": SERVER}
    with Lan(tmp_path, ("m", "a")) as lan:
        lan.start_master(PATIENT)
        lan.start_agent("a", "--stop-pods")
        lan.wait_for_nodes(1)
        lan.apply(
            pod("web", "a", "web", command=["python3", "-c", ECHO]),
            service("web", "web", 80),
            alias,
            protected("direct.test", f"http://{SERVER}:9091/"),
            protected("alias.test", "http://sso.default.svc:9091/"),
            protected("nameless.test", "https://id.example.invalid/"),
        )
        refusal = f"Its authentication server {SERVER}:9091 refuses connections, so requests through a fail"
        status = until(lambda: output("status"), lambda found: found.count("authentication server") == 3)
        assert "running, with problems" in status
        assert status.count(refusal) == 2
        assert "id.example.invalid:443 has a name that does not resolve" in status
        assert refusal in output("doctor")
        assert refusal in output("why", "direct.test")

        with lan.on(CENTRE):
            listener = socket.create_server((SERVER, 9091))
        with listener:
            until(lambda: output("status"), lambda found: found.count("authentication server") == 1)
