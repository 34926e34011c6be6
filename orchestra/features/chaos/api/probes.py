"""Starts and reads traffic probes. The node keeps all their state, so they outlive a leader."""

import time
from collections.abc import Sequence
from ipaddress import ip_address
from secrets import token_hex
from typing import TYPE_CHECKING, Final

from orchestra.aio.time_slicing import yield_if_due
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import BadRequest, NotFound, PreconditionFailed, Unavailable
from orchestra.features.chaos.model import probes
from orchestra.objects.kinds import NETWORK_POLICY, NODE, POD, SERVICE
from orchestra.objects.selectors import selector_from
from orchestra.objects.traffic import peers
from orchestra.objects.traffic.verdicts import PolicyConnection, PolicyEvaluator
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core, meta, networking
from orchestra.pb import faults_v1_pb2 as pb

if TYPE_CHECKING:
    from orchestra.control.agents.hub import AgentHub

# How many of a Service's pods are checked against the NetworkPolicies.
_CHECKED_PODS_MAX: Final = 32


class ProbeCalls:
    """The leader's handlers of StartProbe and ReadProbe. They raise ApiError."""

    def __init__(self, objects: ObjectStore, hub: "AgentHub") -> None:
        self._objects = objects
        self._hub = hub

    async def start(self, request: pb.StartProbeRequest) -> pb.Probe:
        probes.validate(request)
        node = await self._objects.get(NODE, "", request.node)
        policies: dict[str, Sequence[networking.NetworkPolicy]] = {}
        for target in request.targets:
            namespace = target.namespace
            service = await self._objects.get(SERVICE, namespace, target.service)
            port = probes.probed_port(service, target.port)
            if namespace not in policies:
                policies[namespace] = (await self._objects.list(NETWORK_POLICY, namespace)).items
            if policies[namespace] and service.spec.selector:
                await self._check_policies(node, service, port, policies[namespace])
        query = agent.ProbeQuery(id=token_hex(8), start=request.SerializeToString())
        report = await self._ask(request.node, query)
        if report.refusal:
            raise PreconditionFailed(f'node "{request.node}" cannot start the probe: {report.refusal}')
        return pb.Probe(node=request.node, id=query.id, started_ms=round(time.time() * 1000))

    async def read(self, request: pb.ReadProbeRequest) -> pb.ReadProbeResponse:
        probe = request.probe
        if not (probe.node and 0 < len(probe.id) <= 64):
            raise BadRequest("name the probe by the node and the id that StartProbe has returned")
        await self._objects.get(NODE, "", probe.node)
        report = await self._ask(probe.node, agent.ProbeQuery(id=probe.id, stop=request.stop))
        if report.is_unknown:
            raise NotFound(
                f'node "{probe.node}" has no probe "{probe.id}": a node forgets a probe when its agent '
                f"restarts, and at most {probes.KEPT_SECONDS // 60} minutes after the probe's end"
            )
        return pb.ReadProbeResponse.FromString(report.results)

    async def _ask(self, node: str, query: agent.ProbeQuery) -> agent.ProbeReport:
        session = self._hub.session(node)
        report = None if session is None else await self._hub.usage_queries.ask_probe(session, query)
        if report is None:
            raise Unavailable(f'the agent of node "{node}" does not answer', not_done=session is None)
        return report.probe

    async def _check_policies(
        self,
        node: core.Node,
        service: core.Service,
        port: core.ServicePort,
        policies: Sequence[networking.NetworkPolicy],
    ) -> None:
        """Refuses a probe whose requests a NetworkPolicy would drop, since that would look like an outage."""
        source = peers.host_endpoint(node)
        # Nodes with loopback addresses share a machine, whose own connections no policy restricts.
        if any(ip_address(each).is_loopback for each in source.addresses):
            return
        # A node with a pod network sends from its gateway address, which is also that of its DNS server.
        gateways = (each for each in peers.proxy_and_dns_endpoints(node) if each.role is peers.Role.DNS)
        source = next(gateways, source)
        namespace = service.metadata.namespace
        selector = selector_from(meta.LabelSelector(matchLabels=service.spec.selector))
        pods = await self._objects.list(POD, namespace, labels=selector, limit=_CHECKED_PODS_MAX)
        evaluator = PolicyEvaluator(policies, pods=(), namespaces=())
        version = 6 if service.spec.ipFamilies[:1] == ["IPv6"] else 4
        for pod in filter(peers.own_addresses, pods.items):
            await yield_if_due()
            destination = peers.pod_endpoint(pod)
            number = port.targetPort.intVal or port.port
            if port.targetPort.strVal:
                number = destination.ports.get(("TCP", port.targetPort.strVal), 0)
            if not number:
                # A pod without the named port is not an endpoint.
                continue
            verdict = evaluator.verdict(PolicyConnection(source, destination, "TCP", number, version)).ingress
            if not verdict.passes:
                raise PreconditionFailed(
                    f"the NetworkPolicy {verdict.policies[0].metadata.name} would drop the requests of node "
                    f'"{source.node}" to the Service {namespace}/{service.metadata.name}: '
                    f"allow port {number} from an ipBlock with {' and '.join(source.addresses)}"
                )
