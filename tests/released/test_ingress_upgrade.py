"""A released cluster is upgraded while its proxy serves Ingresses with ingress-nginx's annotations.

The proxy keeps running through the upgrade, so the same HAProxy has to accept today's configuration.
"""

import json
from pathlib import Path

import pytest

from tests.needs import needs_root, require
from tests.released import ingress_client
from tests.released.site import ROOT, Site
from tests.released.versions import old_code
from tests.unit.features.ingress.control.tls import pair
from tests.variants import exhaustive_except
from tests.waiting import until

pytestmark = needs_root
MASTER = "127.84.0.1"
NODE = "127.84.0.11"
SERVER = ("-s", f"{MASTER}:7170")
COMMANDS = {
    "master": ("master", "--name", "m1", "--listen", f"{MASTER}:7170", "--data-dir", "m1"),
    "agent": ("agent", "--name", "n1", "--master", f"{MASTER}:7170", "--data-dir", "n1", "--address", NODE),
}
# The application is a HAProxy too. It responds with the path, over HTTP/1, HTTP/2 and TLS.
APPLICATION = """
global
  tune.bufsize 262144
defaults
  mode http
  timeout client 1m
frontend echo
  bind :8080
  bind :8443 ssl crt /app/tls.pem
  http-request wait-for-body time 30s
  http-request return status 200 content-type text/plain lf-string %[path]
"""
WORKLOAD = """
apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web}}
spec:
  terminationGracePeriodSeconds: 1
  volumes: [{name: app, secret: {secretName: app}}]
  containers:
  - name: web
    command: [/usr/sbin/haproxy, -n, "200", -f, /app/haproxy.cfg]
    volumeMounts: [{name: app, mountPath: /app}]
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  selector: {app: web}
  ports: [{name: http, port: 80, targetPort: 8080}, {name: https, port: 443, targetPort: 8443}]
"""
GATEWAY = """
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: main}
spec:
  gatewayClassName: orchestra
  listeners: [{name: http, protocol: HTTP, port: 80, hostname: route.test}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: web}
spec:
  parentRefs: [{name: main}]
  rules:
  - matches: [{path: {value: /old}}]
    filters: [{type: URLRewrite, urlRewrite: {path: {type: ReplacePrefixMatch, replacePrefixMatch: /new}}}]
    backendRefs: [{name: web, port: 80}]
"""
# The annotations of the Ingress for the host NAME.test.
ANNOTATIONS = {
    "plain": {},
    "tls": {},
    "rewrite": {"rewrite-target": "/new/$1"},
    "timeouts": {"proxy-read-timeout": "120", "proxy-send-timeout": "120", "proxy-body-size": "8m"},
    "sticky": {"affinity": "cookie"},
    "cors": {"enable-cors": "true"},
    "limited": {"limit-rps": "1000"},
    "buffered": {"proxy-request-buffering": "on"},
    "grpc": {"backend-protocol": "GRPC"},
    "passthrough": {"ssl-passthrough": "true", "backend-protocol": "HTTPS"},
    "password": {"auth-type": "basic", "auth-secret": "users"},
}
# The only result that each URL may have at any moment.
SERVED = {
    **{f"http://{name}.test/x": "200 /x" for name in ("plain", "timeouts", "sticky", "cors", "limited")},
    "http://buffered.test/x": "200 /x",
    "http://grpc.test/x": "200 /x",
    "http://rewrite.test/old/x": "200 /new/x",
    "http://route.test/old/x": "200 /new/x",
    "http://tls.test/x": "308",
    "https://tls.test/x": "200 /x",
    "https://passthrough.test/x": "200 /x",
}
PROTECTED = "http://password.test/x"


def ingress(name: str) -> dict[str, object]:
    """Returns the Ingress for the host NAME.test."""
    host = f"{name}.test"
    path = {
        "path": "/old/(.*)" if name == "rewrite" else "/",
        "pathType": "ImplementationSpecific" if name == "rewrite" else "Prefix",
        "backend": {"service": {"name": "web", "port": {"number": 443 if name == "passthrough" else 80}}},
    }
    annotations = {f"nginx.ingress.kubernetes.io/{key}": value for key, value in ANNOTATIONS[name].items()}
    return {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "Ingress",
        "metadata": {"name": name, "annotations": annotations},
        "spec": {
            "rules": [{"host": host, "http": {"paths": [path]}}],
            "tls": [{"hosts": [host], "secretName": "tls"}] if name == "tls" else [],
        },
    }


def manifests() -> str:
    """Returns the application with its Secrets and routes, as YAML."""
    certificate, key = (each.decode() for each in pair("tls.test"))
    secrets = {
        "app": {"haproxy.cfg": APPLICATION, "tls.pem": certificate + key},
        "tls": {"tls.crt": certificate, "tls.key": key},
        "users": {"auth": "ann:{PLAIN}sesame"},
    }
    objects = [
        {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": data}
        for name, data in secrets.items()
    ]
    return "\n---\n".join([WORKLOAD, GATEWAY, *map(json.dumps, [*objects, *map(ingress, ANNOTATIONS)])])


async def proxy_containers(site: Site) -> str:
    """Returns the container id and the restart count of the proxy."""
    fields = "jsonpath={.items[*].status.containerStatuses[*]['containerID','restartCount']}"
    return await site.until_done("get", "pods", "-n", "kube-system", "-o", fields, *SERVER)


@pytest.mark.parametrize("order", exhaustive_except(["master-agent"], ["master-agent", "agent-master"]))
async def test_served_ingresses_never_fail_and_a_protected_one_never_opens(
    order: str, tmp_path: Path
) -> None:
    require("curl")
    require("haproxy")
    old = old_code()
    to_node = "--insecure", "--noproxy", "*", "--connect-to", f"::{NODE}:"
    end = tmp_path / "end"
    (tmp_path / "objects.yaml").write_text(manifests())
    async with Site(tmp_path) as site:
        for name, command in COMMANDS.items():
            await site.start(name, *command, code=old)
        try:
            await site.until_listening(MASTER, 7170)
            await site.until_done("apply", "-f", "objects.yaml", *SERVER, code=old)
            for url in SERVED:
                await site.until_answered(url, *to_node)
            proxy = await until(lambda: proxy_containers(site), str.split)
            program = Path(ingress_client.__file__).read_text()
            client = await site.python(program, str(end), NODE, PROTECTED, *SERVED)
            for name in order.split("-"):
                await site.stop(name)
                await site.start(name, *COMMANDS[name], code=ROOT)
                # A new host is served only once the node has got all routes from the current master.
                rule = f"--rule={name}.test/*=web:80"
                await site.until_done("create", "ingress", name, rule, *SERVER)
                await site.until_answered(f"http://{name}.test/", *to_node)
            assert await site.until_answered(PROTECTED, "--user", "ann:sesame", *to_node) == "/x"
            assert "INGRESSCOOKIE=" in await site.until_answered("http://sticky.test/", "-i", *to_node)
            # This body is too large for the proxy's memory.
            (tmp_path / "body").write_bytes(b"x" * 150_000)
            upload = "--data-binary", "@body", "--header", "Transfer-Encoding: chunked"
            uploaded = await site.program("curl", "--silent", *upload, *to_node, "http://buffered.test/x")
            assert uploaded == (0, "/x")
            end.touch()
            output, errors = await client.communicate()
            assert not errors, errors.decode()
            results = json.loads(output)
            assert results.pop(PROTECTED) == ["401"]
            assert results == {url: [result] for url, result in SERVED.items()}
            assert await proxy_containers(site) == proxy
        finally:
            end.touch()
            await site.stop("agent")
            await site.printed("agent", "--name", "n1", "--data-dir", "n1", "--reset")
