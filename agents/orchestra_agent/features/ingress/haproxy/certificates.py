"""Decides which TLS certificate the ingress proxy presents for each server name, and renders its crt-list.

A host's name is exact, a wildcard ("*.SUFFIX"), or empty, which matches all names. A wildcard with
`one_label` matches exactly one label, as in an Ingress. A host without a certificate inherits that of the
next less specific host.
"""

import binascii
import re
from collections.abc import Iterable, Iterator, Mapping
from functools import lru_cache
from typing import Final

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.escaping import digest
from orchestra_agent.features.ingress.haproxy.hosts import HOST_NAME_PATTERN
from orchestra_agent.features.ingress.haproxy.tenancy import matching_wildcards, trusted_namespaces

# The most negative filters ("!NAME") in one line, which has to fit into a command of HAProxy's runtime API.
_EXCEPTIONS_MAX: Final = 100
# The limit on the names that are read from one certificate.
_NAMES_MAX: Final = 300

# A host's `name` and `one_label`.
_Key = tuple[str, bool]


@lru_cache(4096)
def certificate_file(name: str) -> str:
    """Returns the path of the certificate NAMESPACE/SECRET, relative to HAProxy's configuration files."""
    return f"../certificates/{digest(name)}.pem"


def choose_certificates(
    front: routes.Front, hosts: Iterable[routes.Host], usable: Mapping[str, bytes]
) -> dict[str, str]:
    """Maps each server name that needs a crt-list line to its certificate, and "" to the default, if any.

    `usable` maps the NAMESPACE/SECRET of each certificate that HAProxy accepts to its PEM.

    A host's wildcard may match several labels, but a wildcard in a crt-list matches only one. So for the name
    a.b.c to get the certificate of the host *.c, it needs a line of its own. The names that are considered
    are those of all hosts, and the matching DNS names in the certificates of multi-label and nameless hosts.

    The default is the front's `default_certificate` if that is usable, and otherwise the nameless host's.
    """
    # The certificate of each host that has its own.
    own: dict[_Key, str] = {}
    # The names that may need a line, each with the hosts of that name.
    named: dict[str, list[routes.Host]] = {}
    for host in hosts:
        named.setdefault(host.name, []).append(host)
        if host.certificate in usable:
            is_one_label = host.one_label and host.name.startswith("*.")
            own[host.name, is_one_label] = host.certificate
            if not host.name or (host.name.startswith("*.") and not is_one_label):
                for name in _names_in(usable[host.certificate]):
                    if name.endswith(host.name[1:]):
                        named.setdefault(name, [])
    default = front.default_certificate if front.default_certificate in usable else own.get(("", False), "")
    chosen = {"": default} if default else {}
    # Searching the less specific hosts is slow, and most clusters have none with a certificate.
    can_inherit = any(not name or name.startswith("*.") for name, _ in own)
    for name, its_hosts in named.items():
        if not name or not HOST_NAME_PATTERN.fullmatch(name):
            continue
        keys = matching_keys(name) if can_inherit else [(name, False)]
        candidates = [key for key in keys if key in own]
        # A Gateway's own front has a `target_port`, to which the Gateway's Service forwards. A front without
        # one listens directly on a port of each node, and the hosts of all namespaces share it.
        is_shared_front = not front.target_port
        if candidates and candidates[0][0] != name and is_shared_front:
            candidates = _inheritable(candidates, own, its_hosts)
        if candidates:
            chosen[name] = own[candidates[0]]
        elif default:
            chosen[name] = default
    return chosen


def _inheritable(keys: list[_Key], own: Mapping[_Key, str], hosts: list[routes.Host]) -> list[_Key]:
    """Of the less specific hosts in `keys`, returns the ones whose certificate `hosts` may inherit.

    One namespace's wildcard must not supply the certificate for another namespace's host.
    """
    if not hosts:
        return keys
    namespaces = {key: own[key].partition("/")[0] for key in keys}
    # A host whose rules all come from Ingresses may inherit from the namespaces of those Ingresses, and from
    # kube-system, which only administrators write to. For any other host, `trusted` is None.
    trusted = trusted_namespaces(hosts[0])
    if trusted is None:
        # The host belongs to a Gateway's listener, and may inherit only from the namespace of that listener's
        # certificate. A key with `one_label` comes from an Ingress, so the first key without it is taken to
        # be the listener's.
        listener = next((key for key in keys if not key[1]), keys[0])
        trusted = {namespaces[listener]}
    return [key for key in keys if namespaces[key] in trusted]


@lru_cache(1024)
def _names_in(pem: bytes) -> list[str]:
    """Returns the DNS names in the first certificate of a PEM, without parsing the certificate.

    It searches the DER for the tag 0x82 (dNSName), a length and a name. Other bytes may match by chance,
    which at worst adds a needless line to the crt-list.
    """
    block = re.search(rb"-----BEGIN CERTIFICATE-----([^-]*)", pem)
    try:
        der = binascii.a2b_base64(block[1]) if block else b""
    except binascii.Error:
        return []
    found = re.findall(rb"\x82(?:\x81)?(.)(?=([-*.\w]{1,253}))", der, re.DOTALL)
    return [text[: size[0]].decode().lower() for size, text in found[:_NAMES_MAX]]


def matching_keys(name: str) -> Iterator[_Key]:
    """Yields the keys of all hosts that match a name, the most specific first."""
    if not name.startswith("*."):
        yield name, False
    yield from matching_wildcards(name)
    yield "", False


def list_lines(chosen: Mapping[str, str]) -> list[str]:
    """Returns the lines of the crt-list for a result of `choose_certificates`, without the default's line."""
    # For each wildcard, the negative filters that exclude names with another certificate.
    exceptions: dict[str, list[str]] = {name: [] for name in chosen if name.startswith("*.")}
    lines = []
    for name in sorted(chosen.keys() - exceptions.keys() - {""}):
        wildcard = "*." + name.partition(".")[2]
        if chosen[name] != chosen.get(wildcard, chosen.get("")):
            lines.append(f"{certificate_file(chosen[name])} {name}")
            # HAProxy would prefer a wildcard's ECDSA certificate to the name's own RSA certificate.
            exceptions.get(wildcard, []).append(f" !{name}")
    for name, others in exceptions.items():
        lines.append(f"{certificate_file(chosen[name])} {name}{''.join(others[:_EXCEPTIONS_MAX])}")
    return lines
