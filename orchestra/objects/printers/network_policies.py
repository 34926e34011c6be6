"""Formats the spec of a NetworkPolicy as `kubectl describe` does."""

from collections.abc import Sequence
from typing import Any

from orchestra.objects import intstr
from orchestra.objects.printers.description import Description
from orchestra.objects.printers.labels import selector_text
from orchestra.pb import networking


def port_text(port: networking.NetworkPolicyPort) -> str:
    """Formats a port as `80/TCP`, `http/TCP`, `8000-8080/TCP` or `<any>/TCP`."""
    first = intstr.value_of(port.port) if port.HasField("port") else "<any>"
    range_end = f"-{port.endPort}" if port.endPort else ""
    return f"{first}{range_end}/{port.protocol or 'TCP'}"


def describe_spec(out: Description, spec: networking.NetworkPolicySpec) -> None:
    """Writes the section `Spec`."""
    pods = selector_text(spec.podSelector)
    note = " (Allowing the specific traffic to all pods in this namespace)" if pods == "<none>" else ""
    out.line("Spec:")
    out.line(f"PodSelector:     {pods}{note}", level=1)
    for direction, peers_field, peer_role in (("ingress", "from", "source"), ("egress", "to", "destination")):
        if direction.title() not in spec.policyTypes:
            out.line(f"Not affecting {direction} traffic", level=1)
            continue
        out.line(f"Allowing {direction} traffic:", level=1)
        rules: Sequence[Any] = getattr(spec, direction)
        if not rules:
            out.line(f"<none> (Selected pods are isolated for {direction} connectivity)", level=2)
        for index, rule in enumerate(rules):
            if index:
                out.line("-" * 10, level=2)
            if not rule.ports:
                out.line("To Port: <any> (traffic allowed to all ports)", level=2)
            for port in rule.ports:
                title = "To Port Range" if port.endPort else "To Port"
                out.line(f"{title}: {port_text(port)}", level=2)
            peers = getattr(rule, peers_field)
            if not peers:
                out.line(f"{peers_field.title()}: <any> (traffic not restricted by {peer_role})", level=2)
            for peer in peers:
                out.line(f"{peers_field.title()}:", level=2)
                _describe_peer(out, peer)
    out.line(f"Policy Types: {', '.join(spec.policyTypes) or '<none>'}", level=1)


def _describe_peer(out: Description, peer: networking.NetworkPolicyPeer) -> None:
    if peer.HasField("namespaceSelector"):
        out.line(f"NamespaceSelector: {selector_text(peer.namespaceSelector)}", level=3)
    if peer.HasField("podSelector"):
        out.line(f"PodSelector: {selector_text(peer.podSelector)}", level=3)
    if peer.HasField("ipBlock"):
        out.line("IPBlock:", level=3)
        out.line(f"CIDR: {peer.ipBlock.cidr}", level=4)
        out.line(f"Except: {', '.join(getattr(peer.ipBlock, 'except'))}", level=4)
