"""Builds pods, nodes, namespaces and NetworkPolicies from short texts."""

from ipaddress import ip_address

import yaml

from orchestra.objects.generic.defaults import set_defaults
from orchestra.objects.selectors import selector_from
from orchestra.objects.traffic.peers import named_ports
from orchestra.pb import core
from orchestra.pb import policies_v1_pb2 as wire
from tests.unit.objects.inert_kinds import decoded


def labels_of(text):
    """`a=b,c=d` as a dict."""
    return dict(each.split("=") for each in text.split(",") if each)


def policy(name, spec):
    """A policy with its defaults. name: `NAMESPACE/NAME`. spec: a dict, or YAML."""
    namespace, name = name.split("/")
    made = decoded(
        {
            "apiVersion": "networking.k8s.io/v1",
            "kind": "NetworkPolicy",
            "metadata": {"namespace": namespace, "name": name},
            "spec": yaml.safe_load(spec) if isinstance(spec, str) else spec,
        }
    )
    set_defaults(made)
    return made


def pod(name, labels="", addresses="", node="n1", **ports):
    """A pod that runs if it has addresses. ports: TCP ports by their names."""
    namespace, name = name.split("/")
    made = core.Pod(metadata={"namespace": namespace, "name": name, "labels": labels_of(labels)})
    if node:
        made.spec.nodeName = node
    named = [{"name": name, "containerPort": number, "protocol": "TCP"} for name, number in ports.items()]
    made.spec.containers.add(name="c", command=["sleep"], ports=named)
    if addresses:
        made.status.phase, made.status.podIP = "Running", addresses.split()[0]
        made.status.podIPs.extend(core.PodIP(ip=each) for each in addresses.split())
    return made


def namespace(name, labels=""):
    return core.Namespace(
        metadata={"name": name, "labels": {"kubernetes.io/metadata.name": name, **labels_of(labels)}}
    )


def node(number, why_not=""):
    """The node `nNUMBER`, with the pods 10.1.NUMBER.0/24 and fd00:NUMBER::/64. why_not: it enforces no policy."""
    made = core.Node(metadata={"name": f"n{number}"})
    made.spec.podCIDRs.extend([f"10.1.{number}.0/24", f"fd00:{number}::/64"])
    made.spec.podCIDR = made.spec.podCIDRs[0]
    made.status.addresses.add(type="InternalIP", address=f"192.0.2.{number}")
    made.status.conditions.add(type="Ready", status="True")
    made.status.conditions.add(type="PoliciesEnforced", status=str(not why_not), message=why_not)
    return made


class Receiver:
    """Takes entries as policies_v1.proto describes them, and says what they allow."""

    def __init__(self):
        self.policies, self.groups = {}, {}

    def take(self, encoded, removed=False):
        entry = wire.Piece.FromString(encoded)
        if entry.HasField("members"):
            change = set.difference_update if removed else set.update
            change(self.groups.get(entry.members.id, set()), _members(entry.members))
            return
        if entry.HasField("group"):
            table, key, value = self.groups, entry.group.id, _members(entry.group)
        else:
            table, key, value = self.policies, f"{entry.policy.namespace}/{entry.policy.name}", entry.policy
        table[key] = value
        if removed:
            del table[key]

    @property
    def addresses(self):
        return {member[0] for group in self.groups.values() for member in group}

    def allows(self, own, direction, peer, protocol, port):
        """Whether the pod `own` may have a connection with the address `peer`."""
        isolating = [
            getattr(each, direction)
            for each in self.policies.values()
            if each.namespace == own.metadata.namespace
            and each.HasField(direction)
            and selector_from(each.pod_selector).matches(own.metadata.labels)
        ]
        rules = [rule for each in isolating for rule in each.rules]
        return not isolating or any(self._allows(rule, own, peer, protocol, port) for rule in rules)

    def _allows(self, rule, own, peer, protocol, port):
        has_peer = (
            rule.any_peer
            or any((peer, "", 0) in self.groups[group] for group in rule.groups)
            or any(_order(each.first) <= _order(peer) <= _order(each.last) for each in rule.ranges)
        )
        has_port = (
            rule.any_port
            or any(each.protocol == protocol and each.first <= port <= each.last for each in rule.ports)
            or any(
                each.protocol == protocol and named_ports(own).get((protocol, each.name)) == port
                for each in rule.named_ports
            )
        )
        return (has_peer and has_port) or any(
            (peer, protocol, port) in self.groups[each] for each in rule.targets
        )


def _members(group):
    return {(each.address, each.protocol, each.port) for each in group.members}


def _order(address):
    return ":" in address, ip_address(address).packed
