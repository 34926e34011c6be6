"""A planner with its table, over objects that are written as YAML."""

from functools import partial

import yaml

from orchestra.features.ingress.control.gateways.plans import statuses
from orchestra.features.ingress.control.gateways.plans.inputs import (
    ClusterLookups,
    ParsedResource,
    ResourceRef,
)
from orchestra.features.ingress.control.gateways.plans.planner import Planner
from orchestra.features.ingress.control.gateways.plans.programmed import (
    ObservedGateway,
    listener_set_programmed,
    programmed_status,
)
from orchestra.features.ingress.control.gateways.plans.target_ports import TARGET_PORTS, TargetPorts
from orchestra.features.ingress.control.proxies import FrontStatus, ProxyNode
from orchestra.features.ingress.control.route_table import HostKey, RouteTable
from orchestra.features.ingress.control.tls_secrets import CheckedCertificate
from orchestra.pb import core, meta
from orchestra.pb import routes_v1_pb2 as routes

HTTP = "{name: http, port: 80, protocol: HTTP}"
TO_WEB = "backendRefs: [{name: web, port: 80}]"


def https(name="https", more="", secrets="{name: tls}"):
    return f"{{name: {name}, port: 443, protocol: HTTPS, tls: {{certificateRefs: [{secrets}]}}, {more}}}"


def said(conditions):
    """Each condition as STATUS/REASON, by its type."""
    return {each["type"]: f"{each['status']}/{each['reason']}" for each in conditions}


class Plans:
    """Objects are in the namespace `a` unless their names say otherwise. Each is younger than the last."""

    def __init__(self, *, has_pool=True, ports=TARGET_PORTS):
        self.has_pool, self.services, self.secrets, self.labels = has_pool, {}, {}, {}
        self.table, self.objects, self.entries = RouteTable(), {}, {}
        # The key ca.crt of each ConfigMap and Secret, by (kind, namespace, name).
        self.ca_files = {}
        self.session_keys = None
        # The objects that the last change has planned.
        self.planned = []
        cluster = ClusterLookups(
            lambda *key: self.services.get(key),
            lambda name: self.labels.get(name, {}),
            lambda *key: self.secrets.get(key),
            lambda: self.has_pool,
            lambda service: service.spec.type == "LoadBalancer",
            self.ca_files.get,
            lambda: self.session_keys,
        )
        self._new_planner = lambda: Planner(self.table, cluster, TargetPorts(ports), lambda ref: None)
        self.restart_planner()
        self.service("web", core.ServicePort(name="main", port=80, protocol="TCP"))
        self.secret("tls", "a.test")
        self.put("GatewayClass", "/orchestra", "{controllerName: orchestra.dev/gateway}")

    def restart_planner(self):
        """Replaces the planner by one that knows no object. The table stays."""
        self.planner = self._new_planner()

    def put(self, kind, name, spec, **annotations):
        ref = ResourceRef(kind, *_key(name))
        created = self.objects[ref].created if ref in self.objects else len(self.objects)
        metadata = meta.ObjectMeta(
            generation=1, creationTimestamp=meta.Time(seconds=created), annotations=annotations
        )
        self.objects[ref] = spec and ParsedResource(ref, metadata, yaml.safe_load(spec))
        self.planner.invalidate(ref)
        self.settle()

    def gateway(self, *listeners, name="g", more="", **annotations):
        spec = f"{{gatewayClassName: orchestra, listeners: [{', '.join(listeners)}], {more}}}"
        self.put("Gateway", name, spec, **annotations)

    def route(self, *rules, name="r", parent="{name: g, namespace: a}", hostnames="", kind="HTTPRoute"):
        listed = ", ".join(f"{{{rule}}}" for rule in rules or [TO_WEB])
        self.put(kind, name, f"{{parentRefs: [{parent}], hostnames: [{hostnames}], rules: [{listed}]}}")

    def service(self, name, *ports, **spec):
        self.services[_key(name)] = core.Service(spec=core.ServiceSpec(ports=ports, **spec))
        self.changed("Service", *_key(name))

    def secret(self, name, *names, valid=(0, 1 << 40)):
        certificate = routes.Certificate(name="/".join(_key(name)), pem=repr(names).encode())
        self.secrets[_key(name)] = CheckedCertificate(certificate, frozenset(names), valid[1], valid[0])
        self.changed("Secret", *_key(name))

    def ca_file(self, name, data, kind="ConfigMap"):
        self.ca_files[kind, *_key(name)] = data
        self.changed(kind, *_key(name))

    def changed(self, *fact):
        self.planner.invalidate_dependents(fact)
        self.settle()

    def settle(self):
        self.planned = []
        while (ref := self.planner.next_outdated()) is not None:
            self.planned.append(ref.name)
            self.planner.plan(ref, self.objects.get(ref))
        while self.table.has_changes:
            for change in self.table.take_changes(1000):
                self.entries[change.key] = routes.Piece.FromString(change.encoded_entry)
                if change.removed:
                    del self.entries[change.key]

    def hosts(self, front="a/g/80"):
        found = (entry.host for key, entry in self.entries.items() if isinstance(key, HostKey))
        return {host.name: host for host in found if host.front == front}

    def fronts(self):
        return {entry.front.name: entry.front for entry in self.entries.values() if entry.HasField("front")}

    def rules(self):
        return list(self.hosts()[""].rules)

    def route_status(self, name="r", kind="HTTPRoute", before=None, now="then"):
        plan = self.planner.routes.get(ResourceRef(kind, *_key(name)))
        return statuses.route_status(before or {}, plan, "", (), now)

    def verdicts(self, name="r", kind="HTTPRoute"):
        return said(self.route_status(name, kind)["parents"][0]["conditions"])

    def _observed(self, plan, service=None, moved=None, why_none="", now=1):
        serving = {}
        for front in (*plan.fronts.values(), *plan.node_fronts.values()):
            port = front.target_port or (moved or {}).get(front.port, front.port)
            node = ProxyNode("n1", ("192.0.2.1",), ("192.0.2.1",), port)
            serving[front.name] = FrontStatus(() if why_none else (node,), why_none, True)
        service = service or core.Service(spec=core.ServiceSpec(clusterIPs=["10.0.0.9"]))
        return ObservedGateway(serving, service, lambda name: "", now)

    def listener_set_status(self, name):
        """The status of a ListenerSet of the Gateway a/g, if one node serves every front."""
        ref = ResourceRef("ListenerSet", *_key(name))
        plan = self.planner.gateways["Gateway", "a", "g"]
        listener_set = plan.listener_sets[ref]
        programmed = listener_set_programmed(plan, listener_set, self._observed(plan), has_address=True)
        attached = partial(self.planner.attached_routes, ref)
        return statuses.listener_set_status(
            {}, listener_set, statuses.TlsOverlaps(plan), programmed, attached, "then"
        )

    def policy_status(self, name, before=None):
        ref = ResourceRef("BackendTLSPolicy", *_key(name))
        plan = self.planner.tls_policies[ref]
        accepted = self.planner.policy_accepted(plan)
        return statuses.tls_policy_status(
            before or {}, plan, accepted, self.planner.policy_ancestors(ref), "then"
        )

    def gateway_status(self, name="g", service=None, moved=None, why_none="", now=1):
        """The status if one node serves every front, at the ports of `moved`, or if none does."""
        ref = ResourceRef("Gateway", *_key(name))
        plan = self.planner.gateways[ref]
        reach = programmed_status(plan, self._observed(plan, service, moved, why_none, now))
        return statuses.gateway_status(
            {}, plan, reach, lambda name: self.planner.attached_routes(ref, name), "then"
        )


def _key(name):
    return tuple(name.split("/")) if "/" in name else ("a", name)
