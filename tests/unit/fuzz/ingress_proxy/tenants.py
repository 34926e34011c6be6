"""Generates the objects of one namespace: Ingresses with any annotations, and everything that these name."""

from orchestra.features.ingress.model.annotations.declarations import Support
from orchestra.features.ingress.model.annotations.parsing import GROUPS
from orchestra.features.ingress.model.annotations.reader import NGINX_PREFIX
from orchestra.features.ingress.model.annotations.traefik import (
    middlewares,
    names,
    router,
    services,
    version_1,
)
from orchestra.pb import core, networking
from tests.unit.features.ingress.control.authorities import Identity, authority, secret_of
from tests.unit.features.ingress.control.ingresses.traefik_objects import resource
from tests.unit.features.ingress.control.ingresses.translating import global_settings
from tests.unit.features.ingress.control.leader import ingress, service
from tests.unit.fuzz.ingress_proxy.annotation_values import MIDDLEWARE_SPECS, value_for, varied
from tests.unit.fuzz.ingress_proxy.choices import Choices

AUTHORITY = authority()
SERVER = Identity("CN=server", AUTHORITY, names=["*.test"])
# The password of each user is "secret".
USERS = ("ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=", "zqz:{PLAIN}secret", "bob:abNANd1rDfiNc")
# The annotations that have an effect only together with another one, by the start of their names.
_SWITCHES = {
    "auth-tls-": "auth-tls-secret",
    "auth-secret": "auth-type",
    "auth-type": "auth-secret",
    "auth-realm": "auth-type",
    "auth-": "auth-url",
    "cors-": "enable-cors",
    "session-cookie-": "affinity",
    "proxy-ssl-": "proxy-ssl-secret",
    "mirror-": "mirror-target",
    "custom-http-errors": "default-backend",
    "upstream-hash-by-": "upstream-hash-by",
    "proxy-redirect-from": "proxy-redirect-to",
    "proxy-redirect-to": "proxy-redirect-from",
}
_ANNOTATIONS = {name: each for group in GROUPS.values() for name, each in group.ANNOTATIONS.items()}
_SETTINGS = {
    name: each for group in GROUPS.values() for name, each in group.SETTINGS.items()
} | names.SETTINGS
_PATHS = ("/", "/", "/", "/a", "/a/b/", "/zqz", "/a(/|$)(.*)", "/(.*)")


def _some_names(choices: Choices, declarations: dict, most: int) -> list[str]:
    """Returns names from a table of declarations. Unsupported ones count as awkward."""
    supported = [name for name, each in declarations.items() if each.support is Support.SUPPORTED]
    unsupported = choices.some_of(list(declarations), 1) if choices.is_awkward() else []
    return choices.some_of(supported, most) + unsupported


def administrator_objects(choices: Choices) -> list:
    """Returns the ConfigMap with the global settings, and the objects that it may name."""
    chosen = ["global-allowed-response-headers", *_some_names(choices, _SETTINGS, choices.one_of((0, 4, 20)))]
    settings = global_settings(**{name: value_for(choices, name, "kube-system") for name in chosen})
    return [settings, *_referenced_objects(choices, "kube-system")]


def tenant_objects(choices: Choices, namespace: str, foreign_host: str = "") -> list:
    """Returns a namespace's objects. Its hosts end with NAMESPACE.test, but it may also use `foreign_host`."""
    own_hosts = [f"a.{namespace}.test", f"a.{namespace}.test", f"*.{namespace}.test"]
    hosts = [*own_hosts, foreign_host] if foreign_host else own_hosts
    objects = _referenced_objects(choices, namespace)
    ingresses = [_ingress(choices, namespace, f"i{number}", hosts) for number in range(1 + choices.below(2))]
    if choices.chance(20):
        ingresses.append(_canary_of(choices, ingresses[0]))
    if any(each.spec.ingressClassName == "traefik" for each in ingresses):
        objects += _traefik_objects(choices, namespace)
        for name in _some_names(choices, services.ANNOTATIONS, 4):
            objects[0].metadata.annotations[names.PREFIX + name] = _traefik_value(choices, name, namespace)
    return objects + ingresses


def _referenced_objects(choices: Choices, namespace: str) -> list:
    """Returns Services, Secrets and a ConfigMap. The first object is the Ingresses' Service."""
    users = "\n".join(choices.text(each) for each in USERS).encode()
    trusted = choices.text(AUTHORITY.certificate.decode()).encode()
    certificate = secret_of("tls", own=SERVER, namespace=namespace)
    certificate.type = "kubernetes.io/tls"
    headers = {choices.text(name): choices.text("zqz", "a b") for name in ("X-One", "X-Zqz")}
    return [
        *(service(name, namespace) for name in ("web", "auth", "other")),
        secret_of("users", namespace=namespace, auth=users),
        secret_of("ca", own=SERVER, namespace=namespace, ca_crt=trusted),
        certificate,
        core.ConfigMap(metadata={"namespace": namespace, "name": "headers"}, data=headers),
    ]


def _ingress(choices: Choices, namespace: str, name: str, hosts: list[str]) -> networking.Ingress:
    host = choices.one_of(hosts)
    tls = {"tls": [host]} if choices.chance(40) else None
    made = ingress(name, *[f"{host}/ web"] * (1 + choices.below(2)), namespace=namespace, tls=tls)
    for rule in made.spec.rules:
        path = rule.ingressRuleValue.http.paths[0]
        path.path = "/" + choices.text(*(each[1:] for each in _PATHS))
        path.pathType = choices.one_of(("Prefix", "Prefix", "Exact", "ImplementationSpecific"))
    made.spec.ingressClassName = choices.one_of(("orchestra", "nginx", "traefik"))
    is_traefik = made.spec.ingressClassName == "traefik"
    most = choices.one_of((0, 0, 4) if is_traefik else (3, 8, 30, 100))
    chosen = [each for each in _some_names(choices, _ANNOTATIONS, most) if not each.startswith("canary")]
    # Most annotations would conflict with this one.
    if len(chosen) > 8 and "ssl-passthrough" in chosen:
        chosen.remove("ssl-passthrough")
    chosen += choices.some_of(("configuration-snippet", "server-snippet"), 0 if is_traefik else 1)
    for each in chosen:
        switch = next((switch for start, switch in _SWITCHES.items() if each.startswith(start)), each)
        if switch not in chosen:
            chosen.append(switch)
        made.metadata.annotations[f"{NGINX_PREFIX}/{each}"] = value_for(choices, each, namespace)
    if is_traefik:
        declarations = router.ANNOTATIONS | version_1.ANNOTATIONS
        for each in ["router.middlewares", *_some_names(choices, declarations, 3)]:
            made.metadata.annotations[names.PREFIX + each] = _traefik_value(choices, each, namespace)
    return made


def _canary_of(choices: Choices, main: networking.Ingress) -> networking.Ingress:
    namespace = main.metadata.namespace
    canary = ingress("canary", namespace=namespace, canary="true")
    canary.spec.CopyFrom(main.spec)
    for rule in canary.spec.rules:
        rule.ingressRuleValue.http.paths[0].backend.service.name = "other"
    for name in choices.some_of([each for each in _ANNOTATIONS if each.startswith("canary-")], 5):
        canary.metadata.annotations[f"{NGINX_PREFIX}/{name}"] = value_for(choices, name, namespace)
    return canary


def _traefik_value(choices: Choices, name: str, namespace: str) -> str:
    if not name.endswith(".middlewares"):
        return value_for(choices, name, namespace)
    numbers = choices.some_of(range(6), 6 if name.startswith("router") else 1)
    return choices.text(",".join(f"{namespace}-m{number}@kubernetescrd" for number in numbers))


def _traefik_objects(choices: Choices, namespace: str) -> list:
    specs = {
        ("TLSOption", "options"): {"clientAuth": {"secretNames": ["ca"]}, "minVersion": "VersionTLS12"},
        ("ServersTransport", "transport"): {
            "serverName": "zqz.test",
            "rootCAs": [{"secret": "ca"}],
            "forwardingTimeouts": {"dialTimeout": "5s"},
        },
    }
    for number in range(6):
        types = _some_names(choices, middlewares.MIDDLEWARES, 3) or ["headers"]
        spec = choices.one_of(MIDDLEWARE_SPECS.get(types[-1], [{}]))
        specs["Middleware", f"m{number}"] = {types[-1]: spec}
    return [
        resource(name, kind, namespace, **{key: varied(choices, it, namespace) for key, it in spec.items()})
        for (kind, name), spec in specs.items()
    ]
