"""Reads which TLS certificates an Ingress or a Gateway requests, and checks whether they can be issued.

Orchestra issues certificates itself, much as cert-manager does. An object requests them with the annotation
`orchestra.dev/certificate`. Its value is the issuer: `acme` (such as Let's Encrypt), `cluster` (the cluster's
own CA, for private names such as those under .lan), or `auto`, which chooses by the host names. `none`
requests nothing.

`is_served_by_orchestra` is false for an object whose class belongs to another Ingress or Gateway controller.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain, islice
from typing import Any, Final

from orchestra.features.ingress.model import https
from orchestra.objects.names import dns_subdomain
from orchestra.objects.network.private_hosts import is_in_domain, is_private_host
from orchestra.pb import networking

# Let's Encrypt's limit for one certificate.
CERTIFICATE_HOSTS_MAX: Final = 100
# For how many hosts one object may request certificates. The status of all its certificates is written into
# one of its annotations, and the size of annotations is limited.
OBJECT_HOSTS_MAX: Final = 200
# The most host names that are collected from one object into `named_hosts`.
_NAMED_MAX: Final = 10_000
# A rough match for an IPv4 or IPv6 address.
_ADDRESS: Final = re.compile(r"[0-9.]+|.*:.*")
# How many problems a summary lists.
_PROBLEMS_MAX: Final = 3


@dataclass(slots=True)
class DesiredCertificates:
    """The certificates that one Ingress or Gateway requests."""

    # All hosts that the object names, even if it requests no certificate. The first namespace to name a host
    # owns it, and only the owner gets a certificate for it (see `requesters.py`).
    named_hosts: set[str] = field(default_factory=set)
    # "auto", "acme" or "cluster". It is "" if the object requests nothing.
    issuer: str = ""
    # The hosts for each Secret, by the Secret's name.
    secrets: dict[str, set[str]] = field(default_factory=dict)
    # The errors in the object that belong to no particular Secret.
    problems: list[str] = field(default_factory=list)


def summarize(problems: Sequence[str]) -> str:
    """Joins the first few distinct items into one text, and counts the rest."""
    distinct = list(dict.fromkeys(problems))
    more = [f"and {len(distinct) - _PROBLEMS_MAX} more"] if len(distinct) > _PROBLEMS_MAX else []
    return "; ".join(distinct[:_PROBLEMS_MAX] + more)


def _initial_result(
    named: Iterable[str], annotations: Mapping[str, str], is_served_by_orchestra: bool
) -> DesiredCertificates:
    """Returns a result with the named hosts and the issuer, and still without Secrets."""
    desired = DesiredCertificates(set(islice(named, _NAMED_MAX)) - {""})
    value = https.requested_issuer(annotations) if is_served_by_orchestra else ""
    if value in (https.AUTO, https.ACME, https.CLUSTER):
        desired.issuer = value
    elif value:
        desired.problems.append(
            f'{https.CERTIFICATE} is "{value[:40]}": it takes auto, acme, cluster or none'
        )
    return desired


def _add_secret(desired: DesiredCertificates, where: str, secret: str, hosts: Sequence[str]) -> None:
    """Adds the hosts of a Secret, or a problem. `where` names the part of the object for a message."""
    if not secret or dns_subdomain(secret):
        desired.problems.append(f"{where} needs a valid name of a Secret for its certificate")
    elif not hosts:
        desired.problems.append(f"{where} names no host for its certificate")
    else:
        desired.secrets.setdefault(secret, set()).update(hosts)


def _finish(desired: DesiredCertificates, why_no_secret: str) -> DesiredCertificates:
    """Adds a problem if the object requests certificates for too many hosts, or for none."""
    # `named_hosts` has every requested host, unless the object exceeds _NAMED_MAX.
    is_truncated = not all(hosts <= desired.named_hosts for hosts in desired.secrets.values())
    if is_truncated or sum(map(len, desired.secrets.values())) > OBJECT_HOSTS_MAX:
        desired.secrets.clear()
        desired.problems = [f"one object may ask for certificates for at most {OBJECT_HOSTS_MAX} hosts"]
    elif not desired.secrets and not desired.problems:
        desired.problems.append(f"a certificate is asked for, but {why_no_secret}")
    return desired


def of_ingress(ingress: networking.Ingress, is_served_by_orchestra: bool) -> DesiredCertificates:
    """Returns what an Ingress requests. If another controller serves it, only its hosts are returned."""
    spec = ingress.spec
    named = chain((host for entry in spec.tls for host in entry.hosts), (rule.host for rule in spec.rules))
    desired = _initial_result(named, ingress.metadata.annotations, is_served_by_orchestra)
    if not desired.issuer:
        return desired
    for index, entry in enumerate(spec.tls):
        _add_secret(desired, f"spec.tls[{index}]", entry.secretName, entry.hosts)
    return _finish(desired, why_no_secret="spec.tls has no entry with hosts and a secretName")


def _json_objects(parent: object, name: str) -> list[dict[str, Any]]:
    """Returns the JSON objects in the list `parent[name]`. A CRD without a schema admits any value."""
    found = parent.get(name) if isinstance(parent, dict) else None
    return [each for each in found if isinstance(each, dict)] if isinstance(found, list) else []


def of_gateway(
    spec: object, namespace: str, annotations: Mapping[str, str], is_served_by_orchestra: bool
) -> DesiredCertificates:
    """Returns what a Gateway requests: a certificate for the hostname of each listener that ends TLS.

    It is to be stored in the Secret that the listener's first `certificateRefs` entry names.
    """
    listeners = [(each, str(each.get("hostname") or "")) for each in _json_objects(spec, "listeners")]
    desired = _initial_result((host for _, host in listeners), annotations, is_served_by_orchestra)
    if not desired.issuer:
        return desired
    for listener, host in listeners:
        # A TLS listener has certificateRefs only if it terminates TLS.
        terminates_tls = listener.get("protocol") == "TLS" and _json_objects(
            listener.get("tls"), "certificateRefs"
        )
        if listener.get("protocol") != "HTTPS" and not terminates_tls:
            continue
        where = f'the listener "{listener.get("name")!s:.253}"'
        first = next(iter(_json_objects(listener.get("tls"), "certificateRefs")), {})
        if (first.get("namespace") or namespace) != namespace:
            desired.problems.append(f"{where} names a Secret of another namespace, which is never written")
        else:
            is_secret = first.get("kind", "Secret") == "Secret" and not first.get("group")
            _add_secret(
                desired, where, str(first.get("name", "")) if is_secret else "", [host] if host else []
            )
    return _finish(desired, why_no_secret="no listener has the protocol HTTPS")


def resolve_issuer(requested: str, hosts: Iterable[str]) -> str:
    """Resolves "auto": to "cluster" if all hosts are private names, and otherwise to "acme"."""
    if requested != https.AUTO:
        return requested
    return https.CLUSTER if all(map(is_private_host, hosts)) else https.ACME


def why_not_issuable(host: str, domains: Sequence[str] | None, why_no_zone: str = "") -> str:
    """Returns why an issuer cannot issue a certificate for a host, or "".

    domains: the domains that the cluster's own CA may certify, or None if the issuer is ACME.
    why_no_zone: why ACME cannot validate the host with DNS-01, or "" if it can.
    """
    base = host.removeprefix("*.")
    if _ADDRESS.fullmatch(host):
        return f"{host:.60} is an address, and only names get certificates"
    if dns_subdomain(base) or any(len(label) > 63 for label in base.split(".")):
        return f'"{host:.80}" is not a DNS name'
    if domains is None:
        if base != host and why_no_zone:
            return f"{host} is a wildcard, which needs the DNS-01 challenge, but {why_no_zone}"
        return ""
    if base != host and "." not in base:
        return f"clients refuse a wildcard directly below a top-level domain: use *.apps.{base}, not {host}"
    if not any(is_in_domain(host, domain) for domain in domains):
        return (
            f"the cluster's authority may not certify {host}: use a name such as {base.partition('.')[0]}"
            f".internal, or have an administrator run `orchestra certificate permit {base}`"
        )
    return ""
