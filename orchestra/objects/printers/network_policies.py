"""The description of a NetworkPolicy, as kubectl prints it, and the parts of its rules in few words."""

from collections.abc import Sequence
from typing import Any

from orchestra.objects import intstr
from orchestra.objects.printers.description import Description
from orchestra.objects.printers.labels import selector_text
from orchestra.pb import networking


def port_text(port: networking.NetworkPolicyPort) -> str:
    """`80/TCP`, `http/TCP`, `8000-8080/TCP` or `<any>/TCP`."""
    first = intstr.value_of(port.port) if port.HasField("port") else "<any>"
    return f"{first}{f'-{port.endPort}' if port.endPort else ''}/{port.protocol or 'TCP'}"


def describe_spec(out: Description, spec: networking.NetworkPolicySpec) -> None:
    """Writes the section `Spec`."""
    pods = selector_text(spec.podSelector)
    everything = " (Allowing the specific traffic to all pods in this namespace)" * (pods == "<none>")
    out.line("Spec:")
    out.line(f"PodSelector:     {pods}{everything}", 1)
    for direction, peers, end in (("ingress", "from", "source"), ("egress", "to", "destination")):
        if direction.title() not in spec.policyTypes:
            out.line(f"Not affecting {direction} traffic", 1)
            continue
        out.line(f"Allowing {direction} traffic:", 1)
        rules: Sequence[Any] = getattr(spec, direction)
        if not rules:
            out.line(f"<none> (Selected pods are isolated for {direction} connectivity)", 2)
        for index, rule in enumerate(rules):
            if index:
                out.line("-" * 10, 2)
            if not rule.ports:
                out.line("To Port: <any> (traffic allowed to all ports)", 2)
            for port in rule.ports:
                out.line(f"To Port{' Range' * bool(port.endPort)}: {port_text(port)}", 2)
            if not getattr(rule, peers):
                out.line(f"{peers.title()}: <any> (traffic not restricted by {end})", 2)
            for peer in getattr(rule, peers):
                out.line(f"{peers.title()}:", 2)
                _peer(out, peer)
    out.line(f"Policy Types: {', '.join(spec.policyTypes) or '<none>'}", 1)


def _peer(out: Description, peer: networking.NetworkPolicyPeer) -> None:
    if peer.HasField("namespaceSelector"):
        out.line(f"NamespaceSelector: {selector_text(peer.namespaceSelector)}", 3)
    if peer.HasField("podSelector"):
        out.line(f"PodSelector: {selector_text(peer.podSelector)}", 3)
    if peer.HasField("ipBlock"):
        out.line("IPBlock:", 3)
        out.line(f"CIDR: {peer.ipBlock.cidr}", 4)
        out.line(f"Except: {', '.join(getattr(peer.ipBlock, 'except'))}", 4)
