"""A tenant's Services and routes do not lead to pods that admit only the proxy."""

import http.client

from tests.conformance.networking import becomes, netexec, service
from tests.integration.netns_cluster import until
from tests.integration.network.test_hosts import Hosts
from tests.integration.network.test_policy_agent import policy
from tests.needs import needs, needs_pod_network

pytestmark = [needs_pod_network, needs("haproxy")]

SYSTEM = {"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "kube-system"}}}
VAULT_NODE_PORT = 30080


def in_tenant(manifest):
    manifest["metadata"]["namespace"] = "tenant"
    return manifest


def ingress(name, port=80, **annotations):
    backend = {"service": {"name": name, "port": {"number": port}}}
    paths = [{"path": "/", "pathType": "Prefix", "backend": backend}]
    return {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "Ingress",
        "metadata": {"name": name, "annotations": annotations},
        "spec": {"rules": [{"host": f"{name}.test", "http": {"paths": paths}}]},
    }


def relay(name, address, port, node_port):
    """A Service of the tenant whose Endpoints are mirrored into a slice, and its Ingress."""
    subsets = [{"addresses": [{"ip": address}], "ports": [{"port": port}]}]
    endpoints = {"apiVersion": "v1", "kind": "Endpoints", "metadata": {"name": name}, "subsets": subsets}
    exposed = service(name, None, [{"port": 80, "nodePort": node_port}], type="NodePort")
    return map(in_tenant, (exposed, endpoints, ingress(name)))


def alias(name, address, port):
    named = service(name, None, [{"port": port}], type="ExternalName", externalName=address)
    return map(in_tenant, (named, ingress(name, port)))


def test_a_tenant_relays_to_open_pods_but_not_to_isolated_ones(tmp_path):
    with Hosts(tmp_path, "a") as hosts:
        hosts.route(4)
        hosts.up()
        node = hosts.addresses["a"]

        def status(name="", port=80):
            """Asks from the node itself, which every NetworkPolicy admits."""
            connection = http.client.HTTPConnection(node, port, timeout=1)
            try:
                with hosts.network.entered("a"):
                    connection.request("GET", "/", headers={"host": f"{name}.test"})
                return connection.getresponse().status
            except OSError:
                return None
            finally:
                connection.close()

        hosts.until_reasons("Routes")
        pods = hosts.apply(
            {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "tenant"}},
            policy("vault", "vault", ingress=[{"from": [SYSTEM]}]),
            netexec("vault", "a", app="vault"),
            netexec("lobby", "a", app="lobby"),
            service(
                "vault",
                "vault",
                [{"port": 80, "targetPort": 8080, "nodePort": VAULT_NODE_PORT}],
                type="NodePort",
            ),
            ingress("vault", **{"nginx.ingress.kubernetes.io/whitelist-source-range": "203.0.113.0/24"}),
        )
        hosts.apply(
            *relay("to-pod", pods["vault"][0], 8080, 30001),
            *relay("to-cluster-ip", hosts.spec("vault")["clusterIP"], 80, 30002),
            *relay("to-node-port", node, VAULT_NODE_PORT, 30003),
            *alias("by-own-node-port", node, 30001),
            *alias("by-its-node-port", node, VAULT_NODE_PORT),
            *relay("open", pods["lobby"][0], 8080, 30004),
        )
        becomes(lambda: (status("vault"), status("open"), status(port=30004)), (403, 200, 200))
        names = ("to-pod", "to-cluster-ip", "to-node-port", "by-own-node-port", "by-its-node-port")
        until(lambda: 404 not in map(status, names))
        assert [each for each in names if status(each) == 200] == []
        assert [each for each in (30001, 30002, 30003) if status(port=each) == 200] == []
        until(lambda: "do not admit the namespace" in hosts.orchestra("m", "get", "events", "-n", "tenant"))
