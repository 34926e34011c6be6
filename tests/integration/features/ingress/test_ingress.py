"""An Ingress at a load balancer's address, as a client on the nodes' network sees it."""

import base64
import http.client
import signal
import socket
import ssl

from scripts.harness.network import CENTRE
from tests.integration.clusters import PATIENT
from tests.integration.netns_cluster import until
from tests.integration.network.lan import Lan, pod, service
from tests.needs import needs, needs_pod_network
from tests.unit.features.ingress.control.tls import pair

pytestmark = [needs_pod_network, needs("haproxy")]
ADDRESS = "10.77.0.200"
CERTIFICATE, KEY = pair("a.test")
ECHO = """
import http.server
class Echo(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.send_header("Location", self.headers["X-Forwarded-For"])
        self.end_headers()
http.server.ThreadingHTTPServer(("", 8080), Echo).serve_forever()
"""
SCRAPE = "import urllib.request as r; print(r.urlopen('http://127.0.0.1:9100/metrics').read().decode())"


def ingress(host, **spec):
    backend = {"service": {"name": "web", "port": {"number": 80}}}
    spec["rules"] = [
        {"host": host, "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]}}
    ]
    return {"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": host}, "spec": spec}


def ask(lan, host, port, headers=None):
    """The status and the header Location, in which the backend names the client."""
    client = http.client.HTTPConnection(host)
    try:
        with lan.on(CENTRE):
            client.sock = socket.create_connection((ADDRESS, port), 2)
        if port == 443:
            context = ssl.create_default_context(cadata=CERTIFICATE.decode())
            client.sock = context.wrap_socket(client.sock, server_hostname=host)
        client.request("GET", "/x", headers=headers or {})
        with client.getresponse() as answer:
            return answer.status, answer.getheader("Location")
    except OSError as error:
        return error
    finally:
        client.close()


def test_one_address_serves_with_the_clients_address_and_outlasts_the_leader(tmp_path):
    data = {"tls.crt": base64.b64encode(CERTIFICATE).decode(), "tls.key": base64.b64encode(KEY).decode()}
    flags, served = (PATIENT, f"--load-balancer-pool={ADDRESS}/32"), (200, "10.77.0.1")
    with Lan(tmp_path, ("m", "a")) as lan:
        lan.start_master(*flags)
        lan.start_agent("a", "--stop-pods", "--metrics-listen=127.0.0.1:9100")
        lan.wait_for_nodes(1)
        lan.apply(
            pod("web", "a", "web", command=["python3", "-c", ECHO]),
            service("web", "web", 80),
            {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "tls"}, "data": data},
            ingress("a.test", tls=[{"hosts": ["a.test"], "secretName": "tls"}]),
        )
        until(lambda: ask(lan, "a.test", 443), lambda found: found == served)
        assert ask(lan, "a.test", 80) == (308, "https://a.test/x")
        lan.orchestra("m", "annotate", "ingress/a.test", "orchestra.dev/access-log=true")
        status = {"loadBalancer": {"ingress": [{"ip": ADDRESS}]}}
        before = until(lambda: lan.get("m", "ingress", "a.test"), lambda found: found.get("status") == status)
        proxies = lan.get("m", "pods", "-n", "kube-system")["items"]

        until(
            lambda: ask(lan, "a.test", 443) and lan.orchestra("m", "logs", "ingress/a.test", "--tail=1"),
            lambda line: line.startswith("10.77.0.1 - - [") and '"GET /x HTTP/1.1" 200' in line,
        )
        header, row = map(str.split, lan.orchestra("m", "top", "ingress").splitlines())
        assert (header[:2], row[0]) == (["NAME", "REQUESTS/S"], "a.test")
        metrics = lan.run("a", "python3", "-c", SCRAPE)
        assert 'backend="",kind="Ingress",namespace="default",route="a.test",status="3xx"} 1.0\n' in metrics

        # The proxy checks passwords in Lua, whose files it has to find and read inside its confined pod.
        users = {"auth": "ann:{PLAIN}sesame"}
        protected = ingress("protected.test")
        protected["metadata"]["annotations"] = {
            "nginx.ingress.kubernetes.io/auth-type": "basic",
            "nginx.ingress.kubernetes.io/auth-secret": "users",
        }
        lan.apply(
            {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "users"}, "stringData": users},
            protected,
        )
        until(lambda: ask(lan, "protected.test", 80), lambda found: found == (401, None))
        credentials = {"Authorization": f"Basic {base64.b64encode(b'ann:sesame').decode()}"}
        assert ask(lan, "protected.test", 80, credentials) == served

        lan.stop("m", signal.SIGKILL)
        (tmp_path / "m.log").unlink()
        lan.start_master(*flags)
        lan.apply(ingress("b.test"))
        until(lambda: ask(lan, "b.test", 80), lambda found: found == served)
        assert ask(lan, "a.test", 443) == served
        assert lan.get("m", "ingress", "a.test") == before
        [proxy] = lan.get("m", "pods", "-n", "kube-system")["items"]
        assert [proxy["metadata"]["uid"]] == [each["metadata"]["uid"] for each in proxies]
