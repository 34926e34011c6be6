"""Reads which certificates an Ingress or a Gateway asks for, and which issuer each host can have."""

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import field
from itertools import chain, islice
from typing import Any, Final

from orchestra.base.records import dataclass
from orchestra.objects.names import dns_subdomain
from orchestra.objects.network import https
from orchestra.pb import networking

# Let's Encrypt's limit for one certificate.
CERTIFICATE_HOSTS_MAX: Final = 100
# The hosts for which one object may ask. Their standings have to fit into an annotation.
OBJECT_HOSTS_MAX: Final = 200
# No object that is served names more hosts.
_NAMED_MAX: Final = 10_000
_ADDRESS: Final = re.compile(r"[0-9.]+|.*:.*")
_PROBLEMS_MAX: Final = 3


@dataclass(slots=True)
class Wishes:
    """What one object asks for."""

    # All hosts that the object names, also if it asks for no certificate.
    named: set[str] = field(default_factory=set)
    # AUTO, ACME or CLUSTER. It is "" if the object asks for nothing.
    issuer: str = ""
    # The hosts of each Secret.
    secrets: dict[str, set[str]] = field(default_factory=dict)
    # Its mistakes that belong to no Secret.
    problems: list[str] = field(default_factory=list)


def summary(problems: Sequence[str]) -> str:
    """The first few of some problems, as one text."""
    distinct = list(dict.fromkeys(problems))
    more = [f"and {len(distinct) - _PROBLEMS_MAX} more"] if len(distinct) > _PROBLEMS_MAX else []
    return "; ".join(distinct[:_PROBLEMS_MAX] + more)


def _begin(named: Iterable[str], annotations: Mapping[str, str], is_ours: bool) -> Wishes:
    wishes = Wishes(set(islice(named, _NAMED_MAX)) - {""})
    value = https.asked_issuer(annotations) if is_ours else ""
    if value in (https.AUTO, https.ACME, https.CLUSTER):
        wishes.issuer = value
    elif value:
        wishes.problems.append(f'{https.CERTIFICATE} is "{value[:40]}": it takes auto, acme, cluster or none')
    return wishes


def _add(wishes: Wishes, where: str, secret: str, hosts: Sequence[str]) -> None:
    if not secret or dns_subdomain(secret):
        wishes.problems.append(f"{where} needs a valid name of a Secret for its certificate")
    elif not hosts:
        wishes.problems.append(f"{where} names no host for its certificate")
    else:
        wishes.secrets.setdefault(secret, set()).update(hosts)


def _end(wishes: Wishes, missing: str) -> Wishes:
    is_named = all(hosts <= wishes.named for hosts in wishes.secrets.values())
    if not is_named or sum(map(len, wishes.secrets.values())) > OBJECT_HOSTS_MAX:
        wishes.secrets.clear()
        wishes.problems = [f"one object may ask for certificates for at most {OBJECT_HOSTS_MAX} hosts"]
    elif not wishes.secrets and not wishes.problems:
        wishes.problems.append(f"a certificate is asked for, but {missing}")
    return wishes


def of_ingress(ingress: networking.Ingress, is_ours: bool) -> Wishes:
    """The wishes of an Ingress. That of another controller only names its hosts."""
    spec = ingress.spec
    named = chain((host for entry in spec.tls for host in entry.hosts), (rule.host for rule in spec.rules))
    wishes = _begin(named, ingress.metadata.annotations, is_ours)
    if not wishes.issuer:
        return wishes
    for index, entry in enumerate(spec.tls):
        _add(wishes, f"spec.tls[{index}]", entry.secretName, entry.hosts)
    return _end(wishes, "spec.tls has no entry with hosts and a secretName")


def _parts(parent: Any, name: str) -> list[dict[str, Any]]:
    """The objects in a list of a custom object, whose definition may allow anything."""
    found = parent.get(name) if isinstance(parent, dict) else None
    return [each for each in found if isinstance(each, dict)] if isinstance(found, list) else []


def of_gateway(spec: Any, namespace: str, annotations: Mapping[str, str], is_ours: bool) -> Wishes:
    """The wishes of a Gateway: for each HTTPS listener, its hostname in the first Secret that it names."""
    listeners = [(each, str(each.get("hostname") or "")) for each in _parts(spec, "listeners")]
    wishes = _begin((host for _, host in listeners), annotations, is_ours)
    if not wishes.issuer:
        return wishes
    for listener, host in listeners:
        if listener.get("protocol") != "HTTPS":
            continue
        where = f'the listener "{listener.get("name")!s:.253}"'
        first = next(iter(_parts(listener.get("tls"), "certificateRefs")), {})
        if (first.get("namespace") or namespace) != namespace:
            wishes.problems.append(f"{where} names a Secret of another namespace, which is never written")
        else:
            is_secret = first.get("kind", "Secret") == "Secret" and not first.get("group")
            _add(wishes, where, str(first.get("name", "")) if is_secret else "", [host] if host else [])
    return _end(wishes, "no listener has the protocol HTTPS")


def issuer_of(asked: str, hosts: Iterable[str]) -> str:
    """ACME or CLUSTER. With AUTO, one public name is enough for ACME."""
    if asked != https.AUTO:
        return asked
    return https.CLUSTER if all(map(https.is_at_home, hosts)) else https.ACME


def obstacle(host: str, domains: Sequence[str] | None) -> str:
    """Why an authority cannot certify a host, or "". domains: those of the cluster's; None for ACME."""
    base = host.removeprefix("*.")
    if _ADDRESS.fullmatch(host):
        return f"{host:.60} is an address, and only names get certificates"
    if dns_subdomain(base) or any(len(label) > 63 for label in base.split(".")):
        return f'"{host:.80}" is not a DNS name'
    if domains is None:
        return f"{host} is a wildcard, which ACME cannot prove over HTTP: name each host" * (base != host)
    if base != host and "." not in base:
        return f"clients refuse a wildcard directly below a top-level domain: use *.apps.{base}, not {host}"
    if not any(https.is_in_domain(host, domain) for domain in domains):
        return (
            f"the cluster's authority may not certify {host}: use a name such as {base.partition('.')[0]}"
            f".internal, or have an administrator run `orchestra certificate permit {base}`"
        )
    return ""
