"""The Kubernetes objects of the differential test. All proxies are configured from the same ones.

Every scenario can use the Services, Secrets and ConfigMaps that are defined here.
"""

import base64
import hashlib
from collections.abc import Iterator

from google.protobuf.message import Message

from orchestra.pb import core, networking
from tests.unit.features.ingress.control.authorities import Identity, authority, secret_of
from tests.unit.features.ingress.control.leader import ingress, service

# Nothing listens here.
DEAD_ADDRESS = "127.1.0.99"
# The addresses of each Service's pods, which listen on port 80. `secure` speaks TLS.
ENDPOINTS = {
    **{name: [f"127.1.0.{number}"] for number, name in enumerate("abcde", 1)},
    "auth": ["127.1.0.10"],
    "errors": ["127.1.0.11"],
    "mirror": ["127.1.0.12"],
    "secure": ["127.1.0.13"],
    "three": ["127.1.0.21", "127.1.0.22", "127.1.0.23"],
    "half": ["127.1.0.30", DEAD_ADDRESS],
    "dead": [DEAD_ADDRESS],
    "empty": [],
}
_CA = authority()
IDENTITIES = {
    "ca": _CA,
    "backend": Identity("CN=backend", _CA, names=["backend.test"]),
    "alice": Identity("CN=alice,O=Example", _CA),
    "bob": Identity("CN=bob", _CA),
    "stranger": Identity("CN=stranger", authority("other")),
}


def _hashed(password: str) -> bytes:
    return b"{SHA}" + base64.b64encode(hashlib.sha1(password.encode()).digest())


def _service(name: str) -> core.Service:
    made = service(name, protocol="TCP", targetPort={"intVal": 80})
    made.spec.clusterIP = "10.96.0.9"
    return made


def addresses_of(each: core.Service) -> list[str]:
    return ENDPOINTS[each.metadata.name.partition("-")[0]]


def shared_objects() -> Iterator[Message]:
    """Yields the objects that annotations and settings can name."""
    yield from map(_service, ENDPOINTS)
    yield secret_of("ca", _CA)
    yield secret_of("other-ca", authority("unrelated"), IDENTITIES["bob"])
    yield secret_of("client", _CA, IDENTITIES["alice"])
    yield secret_of("passwords", auth=b"alice:%s\nbob:%s\n" % (_hashed("secret"), _hashed("a:b")))
    yield secret_of("password-map", alice=_hashed("secret"))
    headers = {"X-Frame-Options": "DENY", "Cache-Control": "no-store"}
    yield core.ConfigMap(metadata={"namespace": "default", "name": "headers"}, data=headers)


def scenario_objects(scenario: str, ingresses: list[dict]) -> Iterator[Message]:
    """Yields a scenario's Ingresses, and the Secrets for their `tls`. See `scenarios/README.md` for the format."""
    used_services = set()
    for number, described in enumerate(ingresses):
        annotations = dict(described)
        name = f"{scenario}-{number}"
        lines = annotations.pop("paths", ["/ a"])
        paths = [f"{scenario}.test{each}" if each.startswith("/") else each for each in lines]
        paths = [each.removeprefix("ANY") for each in paths]
        tls_hosts = annotations.pop("tls", [])
        if tls_hosts is True:
            tls_hosts = [f"{scenario}.test"]
        made: networking.Ingress = ingress(
            name, *paths, tls={name: tls_hosts} if tls_hosts else None, default=annotations.pop("default", "")
        )
        made.spec.ingressClassName = "nginx"
        # ingress-nginx keeps affinity and canaries for each Service, so a scenario needs Services of its own.
        for path in (each for rule in made.spec.rules for each in rule.ingressRuleValue.http.paths):
            if path.backend.service.name in ENDPOINTS:
                path.backend.service.name += f"-{scenario}"
                used_services.add(path.backend.service.name)
        for key, value in annotations.items():
            made.metadata.annotations[f"nginx.ingress.kubernetes.io/{key}"] = as_text(value)
        yield made
        if tls_hosts:
            secret = secret_of(name, own=Identity(f"CN={name}", _CA, names=tls_hosts))
            secret.type = "kubernetes.io/tls"
            yield secret
    yield from map(_service, sorted(used_services))


def as_text(value: object) -> str:
    """Returns a value of a YAML file as the text of an annotation or a setting."""
    return str(value).lower() if isinstance(value, bool) else str(value)


def endpoint_slice(of: core.Service) -> dict:
    name = of.metadata.name
    conditions = {"ready": True, "serving": True}
    return {
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {
            "namespace": "default",
            "name": f"{name}-1",
            "labels": {"kubernetes.io/service-name": name},
        },
        "addressType": "IPv4",
        "ports": [{"name": "http", "port": 80, "protocol": "TCP"}],
        "endpoints": [{"addresses": [each], "conditions": conditions} for each in addresses_of(of)],
    }
