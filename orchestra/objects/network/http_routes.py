"""The HTTP paths of an Ingress, and the URL schemes of a Service's ports.

A rule's `http` field is `rule.ingressRuleValue.http` in protobuf, because Go has it in an embedded struct.
"""

from typing import TYPE_CHECKING

from orchestra.pb import core, networking

if TYPE_CHECKING:
    from google.protobuf.internal.containers import RepeatedCompositeFieldContainer


def paths_of(
    ingress: networking.Ingress, host: str
) -> "RepeatedCompositeFieldContainer[networking.HTTPIngressPath]":
    """Returns the list of a host's paths, and adds a rule for the host if there is none."""
    rule = next((each for each in ingress.spec.rules if each.host == host), None)
    if rule is None:
        rule = ingress.spec.rules.add(host=host or None)
    return rule.ingressRuleValue.http.paths


def guessed_scheme(port: core.ServicePort) -> str:
    """Guesses the URL scheme of a Service port. Any TCP port with a nodePort counts as HTTP or HTTPS."""
    if port.protocol not in ("", "TCP"):
        return port.protocol.lower()
    protocol_hint = port.appProtocol or port.name.partition("-")[0]
    if protocol_hint == "https" or port.port == 443:
        return "https"
    return "http" if protocol_hint == "http" or port.port in (80, 8080) or port.nodePort else "tcp"
