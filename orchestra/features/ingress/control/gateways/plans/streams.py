"""Compiles the backends of a TLSRoute, a TCPRoute or a UDPRoute.

These routes forward a "stream": a whole TCP connection, or a flow of UDP datagrams. They have no matches and
no filters. The nodes' proxies forward the connections, and `udp.py` explains what happens to datagrams.
"""

from collections.abc import Sequence

from orchestra.features.ingress.control.gateways.plans.backend_refs import resolve_backend_ref
from orchestra.features.ingress.control.gateways.plans.inputs import (
    RESOLVED,
    UDP_ROUTE,
    ParsedResource,
    PlanInputs,
    UnresolvedReference,
)
from orchestra.features.ingress.control.gateways.plans.tls_policies import BackendSecurity
from orchestra.pb import routes_v1_pb2 as routes


class StreamRules:
    """The compiled rules of such a route. It has the attributes of `RouteRules` that `routes.py` reads.

    Early versions of these kinds allow several rules. Nothing tells them apart, so their backends are merged.
    BackendTLSPolicies apply only if `security` is given.
    """

    # No rule is ever dropped, because a rule has nothing but backends.
    dropped: Sequence[str] = ()
    remarks: Sequence[str] = ()
    are_all_dropped = False

    def __init__(self, route: ParsedResource, inputs: PlanInputs, security: BackendSecurity | None) -> None:
        # The route's condition ResolvedRefs, which describes the first invalid backendRef.
        self.resolved = RESOLVED
        # An invalid backendRef is a backend without a Service. Its share of the connections is rejected.
        self.backends: list[routes.Backend] = []
        protocol = "UDP" if route.ref.kind == UDP_ROUTE else "TCP"
        for rule in route.spec.get("rules", ()):
            for reference in rule.get("backendRefs", ()):
                try:
                    namespace, service, port = resolve_backend_ref(route.ref, reference, inputs, protocol)
                    backend = routes.Backend(namespace=namespace, service=service, port=port.port)
                    if security is not None:
                        security.apply(backend, port.name)
                except UnresolvedReference as error:
                    if self.resolved.is_true:
                        self.resolved = error.condition
                    backend = routes.Backend()
                backend.weight = reference.get("weight", 1)
                if backend.weight:
                    self.backends.append(backend)
        # The size of the encoded backends, in bytes.
        self.size = sum(backend.ByteSize() for backend in self.backends)
