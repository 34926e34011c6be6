"""Recognizes NetworkPolicies that were written for ingress-nginx or Traefik, and so block Orchestra's proxy.

Such a policy admits the pods of that ingress controller, by their labels or their namespace. Orchestra serves
the controller's Ingresses while it is not installed, but its proxy has other labels.
"""

from collections.abc import Iterator
from typing import Final

from orchestra.objects.selectors import selector_from
from orchestra.objects.traffic.peers import PROXY_LABELS, SYSTEM
from orchestra.pb import meta, networking

# The label values by which policies select a controller's pods or its namespace, with the name of its class.
_CLASS_BY_LABEL_VALUE: Final = {
    "ingress-nginx": "nginx",
    "nginx-ingress": "nginx",
    "rke2-ingress-nginx": "nginx",
    "traefik": "traefik",
    "traefik-system": "traefik",
}
_SYSTEM_LABELS: Final = {"kubernetes.io/metadata.name": SYSTEM}
_PROXY_PEER: Final = (
    "{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: kube-system}}, "
    "podSelector: {matchLabels: {app.kubernetes.io/name: orchestra-proxy}}}"
)


def _hashable_ports(rule: networking.NetworkPolicyIngressRule) -> tuple[bytes, ...]:
    return tuple(port.SerializeToString() for port in rule.ports)


def admitted_class(policy: networking.NetworkPolicy) -> str:
    """Returns "nginx" or "traefik" if an ingress rule admits that controller but not the proxy, else ""."""
    # The ports of each rule that admits the proxy. An empty tuple stands for all ports.
    open_ports = {
        _hashable_ports(rule)
        for rule in policy.spec.ingress
        if _admits_proxy(rule, policy.metadata.namespace)
    }
    for rule in policy.spec.ingress:
        if () in open_ports or _hashable_ports(rule) in open_ports:
            continue
        for peer in getattr(rule, "from"):
            for value in (*_wanted_values(peer.namespaceSelector), *_wanted_values(peer.podSelector)):
                if value in _CLASS_BY_LABEL_VALUE:
                    return _CLASS_BY_LABEL_VALUE[value]
    return ""


def advice_for(policy_name: str, class_name: str) -> str:
    """Explains how to fix a policy for which `admitted_class` has returned `class_name`."""
    controller = "ingress-nginx" if class_name == "nginx" else "Traefik"
    return (
        f"The NetworkPolicy {policy_name} admits the pods of {controller}, but the requests of Ingresses "
        "come from Orchestra's proxy, which it does not select. Add this peer to the rule's `from`: "
        + _PROXY_PEER
    )


def _wanted_values(selector: meta.LabelSelector) -> Iterator[str]:
    yield from selector.matchLabels.values()
    for expression in selector.matchExpressions:
        if expression.operator == "In":
            yield from expression.values


def _admits_proxy(rule: networking.NetworkPolicyIngressRule, policy_namespace: str) -> bool:
    peers = getattr(rule, "from")
    return not peers or any(_selects_proxy(peer, policy_namespace) for peer in peers)


def _selects_proxy(peer: networking.NetworkPolicyPeer, policy_namespace: str) -> bool:
    if peer.HasField("ipBlock"):
        return False
    if peer.HasField("namespaceSelector"):
        selects_namespace = selector_from(peer.namespaceSelector).matches(_SYSTEM_LABELS)
    else:
        selects_namespace = policy_namespace == SYSTEM
    return selects_namespace and selector_from(peer.podSelector).matches(PROXY_LABELS)
