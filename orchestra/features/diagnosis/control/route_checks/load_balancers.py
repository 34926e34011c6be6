"""Checks whether a Service of the type LoadBalancer can be reached from outside."""

from collections.abc import Iterator

from orchestra.features.diagnosis.control.route_checks.observations import Cause, Observation
from orchestra.informers import Informers
from orchestra.objects.kinds import SERVICE_CIDR
from orchestra.objects.network.published_ports import (
    PENDING_ADVICE,
    is_suspended,
    ports_condition,
    publishes_ports,
)
from orchestra.objects.network.ranges import KUBERNETES, ranges_of
from orchestra.pb import core
from orchestra.pb import insight_v1_pb2 as pb


def check_load_balancer(service: core.Service, informers: Informers) -> Iterator[Observation]:
    """Yields an observation if a published port is unavailable, or if the cluster has no address pool."""
    spec = service.spec
    if publishes_ports(service):
        condition = ports_condition(service)
        if condition is not None and condition.status != "True" and not is_suspended(service):
            is_taken = condition.reason == "PortUnavailable"
            yield Observation(
                pb.BAD if condition.status == "False" else pb.BUSY,
                condition.message,
                advice="Publish another port, or free this one: the node takes it as soon as it is free."
                if is_taken
                else "",
                cause=Cause.PUBLISHED_PORT,
            )
    elif (
        spec.type == "LoadBalancer" and not spec.loadBalancerClass and not service.status.loadBalancer.ingress
    ):
        cidr = informers.find(SERVICE_CIDR, "", KUBERNETES)
        if cidr is not None and not ranges_of(cidr).pool:
            yield Observation(
                pb.BUSY,
                "It has no external address, because the cluster has no addresses for load balancers.",
                advice=f"Start a master with --load-balancer-pool. {PENDING_ADVICE}.",
                is_minor=True,
            )
