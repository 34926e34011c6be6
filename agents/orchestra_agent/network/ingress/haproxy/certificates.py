"""Which certificate each front shows for which name, as the lines of its crt-list. Pure."""

import binascii
import re
from collections.abc import Iterable, Iterator, Mapping
from functools import lru_cache
from typing import Final

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.network.ingress.haproxy.escaping import digest
from orchestra_agent.network.ingress.haproxy.hosts import NAME
from orchestra_agent.network.ingress.haproxy.tenancy import trusted_namespaces, wildcards_over

# A line has to fit into a command.
_EXCEPTIONS_MAX: Final = 100
_NAMES_MAX: Final = 300

# A host's `name` and `one_label`.
_Key = tuple[str, bool]


@lru_cache(4096)
def certificate_file(name: str) -> str:
    """The file of a certificate, as the configuration names it."""
    return f"../certificates/{digest(name)}.pem"


def choose(front: routes.Front, hosts: Iterable[routes.Host], usable: Mapping[str, bytes]) -> dict[str, str]:
    """Returns the certificate of each name that needs a line. The name "" has the default, if there is one.

    HAProxy's wildcards stand for one label. So a deeper name gets a line if a host or the certificate has it.
    The same holds for the host without a name, whose certificate never replaces the front's own default.
    """
    own: dict[_Key, str] = {}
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
    for name, its_hosts in named.items():
        if not name or not NAME.fullmatch(name):
            continue
        candidates = [key for key in _searched(name) if key in own]
        if candidates and candidates[0][0] != name and not front.target_port:
            candidates = _inheritable(candidates, own, its_hosts)
        if candidates:
            chosen[name] = own[candidates[0]]
        elif default:
            chosen[name] = default
    return chosen


def _inheritable(keys: list[_Key], own: Mapping[_Key, str], hosts: list[routes.Host]) -> list[_Key]:
    """Of the less specific hosts `keys`, those whose certificate a name may show on a port of the nodes."""
    if not hosts:
        return keys
    namespaces = {key: own[key].partition("/")[0] for key in keys}
    trusted = trusted_namespaces(hosts[0])
    if trusted is None:
        # The name is a route's. An Ingress's wildcard must not replace the certificate of its listener.
        listener = next((key for key in keys if not key[1]), keys[0])
        trusted = {namespaces[listener]}
    return [key for key in keys if namespaces[key] in trusted]


@lru_cache(1024)
def _names_in(pem: bytes) -> list[str]:
    """The DNS names in the first certificate: texts with the tag 0x82 and a length. Extras do no harm."""
    block = re.search(rb"-----BEGIN CERTIFICATE-----([^-]*)", pem)
    try:
        der = binascii.a2b_base64(block[1]) if block else b""
    except binascii.Error:
        return []
    found = re.findall(rb"\x82(?:\x81)?(.)(?=([-*.\w]{1,253}))", der, re.DOTALL)
    return [text[: size[0]].decode().lower() for size, text in found[:_NAMES_MAX]]


def _searched(name: str) -> Iterator[_Key]:
    if not name.startswith("*."):
        yield name, False
    yield from wildcards_over(name)
    yield "", False


def list_lines(chosen: Mapping[str, str]) -> list[str]:
    """The lines of a crt-list, without the default certificate."""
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
