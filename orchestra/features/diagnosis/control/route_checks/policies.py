"""Checks whether NetworkPolicies let the proxy reach a pod.

NetworkPolicies treat the proxy as if it were a pod in kube-system.
"""

from functools import cached_property, partial
from typing import Final

from orchestra.aio.long_work import compute_in_thread_if
from orchestra.aio.time_slicing import yield_if_due
from orchestra.control.scheduling.formatting import abbreviated_list
from orchestra.features.diagnosis.control.permissions import listing
from orchestra.features.diagnosis.control.route_checks.observations import Observation
from orchestra.features.diagnosis.control.sources import InsightSources
from orchestra.objects import kinds
from orchestra.objects.traffic.other_controllers import admitted_class, advice_for
from orchestra.objects.traffic.peers import (
    PROXY_ENDPOINT,
    SYSTEM,
    TrafficEndpoint,
    own_addresses,
    pod_endpoint,
    proxy_and_dns_endpoints,
)
from orchestra.objects.traffic.selecting import PolicySelections
from orchestra.objects.traffic.verdicts import PolicyConnection, PolicyEvaluator, Reason
from orchestra.pb import core
from orchestra.pb import insight_v1_pb2 as pb

# A larger NetworkPolicy is evaluated in a thread.
_SMALL_POLICY_BYTES: Final = 16 << 10
# A pod that is selected by more policies than this is not checked.
_POLICIES_MAX: Final = 100
_ADVICE: Final = (
    "Allow that port from the pods `app.kubernetes.io/name=orchestra-proxy` of the namespace kube-system, "
    "which stand for the proxy."
)


class ProxyPolicies:
    """Checks pods for one diagnosis. Its index of the policies is never updated, so do not keep it longer."""

    def __init__(self, sources: InsightSources) -> None:
        self._sources = sources
        self._informers = sources.hub.informers
        self._policies = self._informers.of(kinds.NETWORK_POLICY)
        # By namespace: an index that finds the policies which select a pod.
        self._selections: dict[str, PolicySelections] = {}

    async def check(self, pod: core.Pod, address: str, port: int) -> Observation | None:
        """Returns a finding for the user if the policies block the proxy from a pod's TCP port, or None.

        `address` is the pod's IP address, and is used only to tell whether the connection is IPv4 or IPv6.
        """
        namespace = pod.metadata.namespace
        names = sorted((await self._selections_of(namespace)).policy_names(pod))
        if not names or len(names) > _POLICIES_MAX or not own_addresses(pod):
            return None
        ip_version = 6 if ":" in address else 4
        connection = PolicyConnection(self._proxy, pod_endpoint(pod), "TCP", port, ip_version)
        # The policies' namespace selectors are matched against the labels of the proxy's namespace.
        system = self._informers.find(kinds.NAMESPACE, namespace="", name=SYSTEM)
        isolating = []
        advice = _ADVICE
        # NetworkPolicies are additive, so they can be evaluated one at a time.
        for name in names:
            await yield_if_due(for_response=True)
            if (policy := self._policies.get(namespace, name)) is None:
                continue
            evaluator = PolicyEvaluator([policy], pods=(), namespaces=() if system is None else [system])
            is_large = policy.ByteSize() > _SMALL_POLICY_BYTES
            verdict = await compute_in_thread_if(
                is_large, partial(evaluator.verdict, connection), queue_name="insight"
            )
            if verdict.ingress.reason is Reason.ALLOWED:
                return None
            if verdict.ingress.reason is Reason.DENIED:
                isolating.append(name)
                if class_name := admitted_class(policy):
                    advice = advice_for(name, class_name)
        if not isolating:
            return None
        which = "NetworkPolicy" if len(isolating) == 1 else "NetworkPolicies"
        policy_names = abbreviated_list(isolating)
        text = f"No rule of the {which} {policy_names} lets the proxy reach port {port} of its pods."
        may_list_policies = listing(kinds.NETWORK_POLICY, namespace)
        return Observation(pb.BAD, text, required_permissions=(may_list_policies,), advice=advice)

    async def _selections_of(self, namespace: str) -> PolicySelections:
        if namespace not in self._selections:
            selections = self._selections[namespace] = PolicySelections()
            for name in self._policies.names(namespace):
                await yield_if_due(for_response=True)
                selections.policy_changed(old=None, new=self._policies.get(namespace, name))
        return self._selections[namespace]

    @cached_property
    def _proxy(self) -> TrafficEndpoint:
        """The source of the connection: the proxy of the first node that runs one and has a pod CIDR.

        A node is needed because an ipBlock may allow the proxy by its address, which is in that CIDR.
        """
        edge = self._sources.edge()
        proxy_nodes = [] if edge is None else edge.proxies.selected_nodes
        for name in proxy_nodes:
            node = self._informers.find(kinds.NODE, namespace="", name=name)
            if node is not None and node.spec.podCIDRs:
                # The iterator yields the endpoint of the node's proxy, and then that of its DNS server.
                return next(proxy_and_dns_endpoints(node), PROXY_ENDPOINT)
        # This endpoint has the proxy's namespace and labels, but no IP address for an ipBlock to match.
        return PROXY_ENDPOINT
