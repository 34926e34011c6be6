"""Checks the objects by which requests enter the cluster: Ingresses, Gateways, HTTPRoutes and GRPCRoutes.

The monitor and the explanations each make one EntryChecks for one look at the leader's caches. What is wrong
with an Ingress comes from its controller in control/edge, and what is wrong with the others from their
statuses, so that the diagnosis never disagrees with events and conditions. `services` checks the backends.
"""

from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from dataclasses import field, replace
from datetime import datetime
from typing import Final, NamedTuple

from orchestra.aio.time_slicing import yield_if_due
from orchestra.base.records import dataclass
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.edge.gateways.plans.hostnames import intersection
from orchestra.control.edge.gateways.plans.inputs import GATEWAY, GATEWAY_CLASS, ROUTE_KINDS, Json
from orchestra.control.edge.tls_secrets import CheckedCertificate
from orchestra.control.insight.formatting import sentence
from orchestra.control.insight.permissions import listing
from orchestra.control.insight.refs import Name
from orchestra.control.insight.route_checks.observations import GRACE_NS, Observation, worst_first
from orchestra.control.insight.route_checks.rules import Rule, rules_of_ingress, rules_of_route
from orchestra.control.insight.sources import Sources
from orchestra.objects import kinds
from orchestra.objects.codec.content import content_of
from orchestra.objects.findings.certificates import standing_finding
from orchestra.objects.kinds import ApiObject, Kind, kind_of
from orchestra.objects.network.exposing import addresses_of
from orchestra.objects.network.gateways import CONTROLLER, GROUP
from orchestra.objects.network.https import asked_issuer, read_standings
from orchestra.objects.network.ingress_classes import OWN_CLASS, class_of, served_names
from orchestra.objects.printers.ages import time_ns
from orchestra.pb import insight_v1_pb2 as pb
from orchestra.pb import networking
from orchestra.security.auth.model import Attributes
from orchestra.store.informer import Informer, Key

# A proxy may have to be downloaded and started before the first object gets its address.
_ADDRESS_PATIENCE_NS: Final = 60 * NS_PER_SECOND
_MESSAGE_CHARS_MAX: Final = 1024
_STANDINGS_MAX: Final = 100
# What reading an object raises if its definition has no schema, and so admits anything.
_MALFORMED: Final = KeyError, TypeError, AttributeError, ValueError, OverflowError


@dataclass(slots=True)
class Entry:
    """An Ingress, a Gateway or a route, as checked."""

    name: Name
    # A sentence about where it is served.
    summary: str = ""
    # What is wrong with the object itself, the worst first.
    observations: list[Observation] = field(default_factory=list)
    rules: Sequence[Rule] = ()
    # Whether Orchestra's proxy serves it, as opposed to another controller.
    is_ours: bool = False
    # For a route: the hosts for which its listeners pass it requests. They take the place of its rules' own.
    hosts: Sequence[str] | None = None


class _Listener(NamedTuple):
    name: str
    hostname: str
    port: int
    # For an HTTPS listener of Orchestra with usable Secrets, their certificates.
    certificates: Sequence[CheckedCertificate]
    observations: list[Observation]


class _Gateway(NamedTuple):
    entry: Entry
    listeners: list[_Listener]
    # The observations that concern all of its listeners.
    observations: list[Observation]


def is_entry(kind: Kind) -> bool:
    """Whether EntryChecks can check the objects of a kind."""
    return kind is kinds.INGRESS or (kind.group == GROUP and kind.kind in (GATEWAY, *ROUTE_KINDS))


class EntryChecks:
    """One look at the entries. It remembers the Gateways, so make a new one for each look."""

    def __init__(self, sources: Sources, now_ns: int) -> None:
        self._informers = sources.hub.informers
        self._edge = sources.edge()
        self._caches: Mapping[str, Informer] = {} if self._edge is None else self._edge.gateway_caches
        self._now_ns = now_ns
        self._served_classes = served_names(self._informers.of(kinds.INGRESS_CLASS).list())
        self._gateways: dict[Key, _Gateway | None] = {}

    async def each(self, namespace: str = "") -> AsyncIterator[Entry]:
        """Yields the entries of a namespace, or with "" those of the cluster."""
        custom = (self._caches[kind] for kind in (GATEWAY, *ROUTE_KINDS) if kind in self._caches)
        caches: tuple[Informer, ...] = (self._informers.of(kinds.INGRESS), *custom)
        for cache in caches:
            keys = [(namespace, name) for name in cache.names(namespace)] if namespace else cache.all_keys()
            for key in keys:
                await yield_if_due(for_response=True)
                if (obj := cache.get(*key)) is not None:
                    yield await self.check(obj)

    async def check(self, obj: ApiObject) -> Entry:
        """Checks an object for whose kind `is_entry` holds."""
        try:
            if isinstance(obj, kinds.INGRESS.message):
                entry = self._ingress(obj)
            elif kind_of(obj).kind == GATEWAY:
                entry = (await self._gateway(obj)).entry
            else:
                entry = await self._route(obj)
        except _MALFORMED:
            if kind_of(obj) is kinds.INGRESS:
                raise
            text = "It does not have the form that the Gateway API defines."
            return Entry(Name.of(obj), observations=[Observation(pb.BAD, text)])
        entry.observations = worst_first(entry.observations)
        return entry

    def _is_younger(self, obj: ApiObject, age_ns: int) -> bool:
        return self._now_ns < time_ns(obj.metadata.creationTimestamp) + age_ns

    def _ingress(self, ingress: networking.Ingress) -> Entry:
        name = Name.of(ingress)
        addresses = addresses_of(ingress)
        its_class = class_of(ingress)
        entry = Entry(name, rules=rules_of_ingress(ingress), is_ours=its_class in self._served_classes)
        if not entry.is_ours:
            entry.summary = f'Its class "{its_class}" belongs to another controller, which is not checked.'
            if addresses:
                entry.summary = f"Another controller serves it at {', '.join(addresses[:3])}."
            elif self._informers.find(kinds.INGRESS_CLASS, "", its_class) is None:
                why = f'there is no IngressClass "{its_class}"' if its_class else "it names no class"
                entry.summary = ""
                entry.observations.append(
                    Observation(
                        pb.BUSY,
                        f"No controller has given it an address, and {why}.",
                        advice=f"Set its ingressClassName to `{OWN_CLASS}`, or install its controller.",
                        is_minor=self._is_younger(ingress, GRACE_NS),
                    )
                )
            return entry
        # The controller tells the same in events.
        needs = (listing(kinds.EVENT, name.namespace),)
        for reason, message in () if self._edge is None else self._edge.ingress_problems(name[:2]):
            if reason == "IgnoredAnnotation":
                entry.observations.append(Observation(pb.IDLE, sentence(message)))
            elif reason != "BackendNotFound":
                # The check of the backends finds those too, and says more.
                entry.observations.append(Observation(pb.BAD, sentence(message), needs))
        entry.observations += self._ordered_certificates(ingress)
        if addresses:
            entry.summary = f"It is served at {', '.join(addresses[:3])}."
        elif not any(each.state == pb.BAD for each in entry.observations):
            is_new = self._is_younger(ingress, _ADDRESS_PATIENCE_NS)
            entry.observations.append(Observation(pb.BUSY, "It has no address yet.", is_minor=is_new))
        return entry

    def _ordered_certificates(self, obj: ApiObject) -> Iterator[Observation]:
        """Yields the problems of the certificates that Orchestra is asked to get for an object."""
        now = self._now_ns // NS_PER_SECOND
        if asked_issuer(obj.metadata.annotations):
            for standing in read_standings(obj.metadata.annotations)[:_STANDINGS_MAX]:
                if (finding := standing_finding(obj, standing, now)) is not None:
                    state = pb.BUSY if standing.expires > now else pb.BAD
                    text = sentence(finding.problem[:_MESSAGE_CHARS_MAX])
                    yield Observation(state, text, advice=sentence(finding.remedy))

    def _failed(self, obj: ApiObject, status: Json, types: Sequence[str]) -> Observation | None:
        """Returns the first of some conditions that is false for the present generation, or None."""
        conditions = {each["type"]: each for each in status.get("conditions", ())}
        for condition in filter(None, map(conditions.get, types)):
            is_current = (
                condition.get("observedGeneration", obj.metadata.generation) >= obj.metadata.generation
            )
            if condition["status"] == "False" and is_current:
                text = _text_of(condition)
                since_ns = datetime.fromisoformat(condition["lastTransitionTime"]).timestamp() * NS_PER_SECOND
                if (
                    condition["reason"] in ("Pending", "AddressNotAssigned")
                    and self._now_ns < since_ns + GRACE_NS
                ):
                    return Observation(pb.BUSY, text, is_minor=True)
                return Observation(pb.BAD, text)
        return None

    async def _gateway(self, obj: ApiObject) -> _Gateway:
        content = content_of(obj)
        spec = content["spec"]
        status = content.get("status", {})
        classes = self._caches.get(GATEWAY_CLASS)
        its_class = None if classes is None else classes.get("", spec["gatewayClassName"])
        is_ours = its_class is not None and content_of(its_class)["spec"]["controllerName"] == CONTROLLER
        entry = Entry(Name.of(obj), is_ours=is_ours)
        if addresses := [str(each["value"]) for each in status.get("addresses", ())[:3]]:
            entry.summary = f"It is served at {', '.join(addresses)}."
        elif its_class is not None and not is_ours:
            entry.summary = "Its class belongs to another controller."
        statuses = {each["name"]: each for each in status.get("listeners", ())}
        listeners = []
        for given in spec["listeners"]:
            await yield_if_due(for_response=True)
            listeners.append(self._listener(obj, given, statuses.get(given["name"], {}), is_ours=is_ours))
        of_listeners = [each for listener in listeners for each in listener.observations]
        # A Gateway that is not programmed because of one listener may still serve the others.
        failed = self._failed(obj, status, ("Accepted",) if of_listeners else ("Accepted", "Programmed"))
        general = [] if failed is None else [failed]
        if its_class is None:
            text = f'There is no GatewayClass "{spec["gatewayClassName"]}", so no controller serves it.'
            advice = f"Set its gatewayClassName to `{OWN_CLASS}`, or install its controller."
            general.append(
                Observation(pb.BUSY, text, advice=advice, is_minor=self._is_younger(obj, GRACE_NS))
            )
        elif is_ours and not addresses and not general and not of_listeners:
            is_new = self._is_younger(obj, _ADDRESS_PATIENCE_NS)
            general.append(Observation(pb.BUSY, "It has no address yet.", is_minor=is_new))
        entry.observations = [*general, *of_listeners, *self._ordered_certificates(obj)]
        return _Gateway(entry, listeners, general)

    def _listener(self, gateway: ApiObject, given: Json, status: Json, *, is_ours: bool) -> _Listener:
        name = str(given["name"])
        hostname = str(given.get("hostname", ""))
        if (failed := self._failed(gateway, status, ("Accepted", "Programmed", "ResolvedRefs"))) is not None:
            failed = replace(failed, text=f'The listener "{name}" does not work. {failed.text}')
            return _Listener(name, hostname, int(given["port"]), (), [failed])
        certificates = []
        # Only the controller's verdict shows that the Gateway may refer to these Secrets.
        if (
            is_ours
            and self._edge is not None
            and given["protocol"] == "HTTPS"
            and _holds(gateway, status, "Programmed")
        ):
            for each in given["tls"]["certificateRefs"]:
                found = self._edge.secrets.load(
                    each.get("namespace") or gateway.metadata.namespace, each["name"]
                )
                if isinstance(found, CheckedCertificate):
                    certificates.append(found)
        listener = _Listener(name, hostname, int(given["port"]), certificates, [])
        if not _has_certificate_for(listener, hostname):
            text = f'The certificate of the listener "{name}" is not valid for {hostname}.'
            listener.observations.append(Observation(pb.BAD, text))
        return listener

    async def _parent(self, key: Key) -> _Gateway | None:
        if key not in self._gateways:
            obj = self._caches[GATEWAY].get(*key) if GATEWAY in self._caches else None
            try:
                self._gateways[key] = None if obj is None else await self._gateway(obj)
            except _MALFORMED:
                # The Gateway's own check reports that.
                self._gateways[key] = None
        return self._gateways[key]

    async def _route(self, obj: ApiObject) -> Entry:
        content = content_of(obj)
        name = Name.of(obj)
        spec = content["spec"]
        statuses = content.get("status", {}).get("parents", ())
        entry = Entry(name, rules=rules_of_route(name.namespace, spec))
        hostnames = [str(each) for each in spec.get("hostnames") or ("",)]
        hosts = dict.fromkeys(filter(None, hostnames))
        is_new = self._is_younger(obj, GRACE_NS)
        attached = []
        if not spec.get("parentRefs"):
            entry.observations.append(Observation(pb.BAD, "It has no parentRefs, so no Gateway serves it."))
        for parent in spec.get("parentRefs", ()):
            await yield_if_due(for_response=True)
            if (parent.get("group", GROUP), parent.get("kind", GATEWAY)) != (GROUP, GATEWAY):
                continue
            key = _parent_key(parent, name.namespace)
            gateway = await self._parent(key[:2])
            what = f"Gateway {key[0]}/{key[1]}"
            status: Json = next(
                (it for it in statuses if _parent_key(it["parentRef"], name.namespace) == key), {}
            )
            entry.is_ours |= gateway is not None and gateway.entry.is_ours
            if (refused := self._failed(obj, status, ("Accepted",))) is not None:
                entry.observations.append(replace(refused, text=f"The {what} says: {refused.text}"))
            elif gateway is None:
                text = f"No {what} has accepted it."
                advice = "Check the name and the namespace in its parentRefs."
                entry.observations.append(
                    Observation(pb.BUSY if is_new else pb.BAD, text, (), advice, is_minor=is_new)
                )
            elif not status:
                text = f"The {what} has not accepted it yet."
                entry.observations.append(
                    Observation(pb.BUSY, text, is_minor=is_new or not gateway.entry.is_ours)
                )
            else:
                attached.append(what)
                section, port = key[2:]
                listeners = [
                    it for it in gateway.listeners if section in ("", it.name) and port in (0, it.port)
                ]
                served = {it.name: _shared_hosts(it, hostnames) for it in listeners}
                hosts.update(dict.fromkeys(host for names in served.values() for host in names))
                entry.observations += _inherited(gateway, [it for it in listeners if served[it.name]], served)
                entry.observations += self._of_rules(obj, entry, status)
        if attached:
            entry.summary = f"It is attached to the {attached[0]}."
        entry.hosts = list(hosts)
        if not statuses or not all(_holds(obj, each, "ResolvedRefs") for each in statuses):
            # Without a ReferenceGrant, the route must not tell its owner about another namespace's Services.
            entry.rules = [
                rule._replace(backends=tuple(it for it in rule.backends if it.namespace == name.namespace))
                for rule in entry.rules
            ]
        return entry

    def _of_rules(self, route: ApiObject, entry: Entry, status: Json) -> Iterator[Observation]:
        """Yields what an accepted route's status says against its rules."""
        conditions = {each["type"]: each for each in status.get("conditions", ())}
        if (unresolved := self._failed(route, status, ("ResolvedRefs",))) is not None:
            is_local = all(
                it.namespace == entry.name.namespace for rule in entry.rules for it in rule.backends
            )
            # The check of the backends finds a missing one too, and says more.
            if not (is_local and conditions["ResolvedRefs"]["reason"] == "BackendNotFound"):
                yield unresolved
        if _holds(route, status, "PartiallyInvalid"):
            yield Observation(pb.BAD, _text_of(conditions["PartiallyInvalid"]))
        source = f"{entry.name.kind}/{entry.name.namespace}/{entry.name.name}"
        if self._edge is not None and "Accepted" in conditions and self._edge.table.conflicts_of(source):
            yield Observation(pb.BAD, _text_of(conditions["Accepted"]))


def _text_of(condition: Json) -> str:
    return sentence(str(condition.get("message") or condition["reason"])[:_MESSAGE_CHARS_MAX])


def _holds(obj: ApiObject, status: Json, condition_type: str) -> bool:
    """Whether a condition is true for the object's present generation."""
    wanted = condition_type, "True", obj.metadata.generation
    return any(
        (it["type"], it["status"], it.get("observedGeneration")) == wanted
        for it in status.get("conditions", ())
    )


def _parent_key(parent: Json, namespace: str) -> tuple[str, str, str, int]:
    """Returns a parentRef's namespace, name, sectionName and port. The last two may be "" and 0."""
    gateway = str(parent.get("namespace") or namespace), str(parent["name"])
    return *gateway, str(parent.get("sectionName", "")), int(parent.get("port", 0))


def _shared_hosts(listener: _Listener, hostnames: Sequence[str]) -> list[str]:
    shared = (intersection(listener.hostname, each) for each in hostnames)
    return [each for each in shared if each is not None]


def _has_certificate_for(listener: _Listener, host: str) -> bool:
    """False only if the listener is known to show a wrong certificate for an exact host name."""
    is_exact = bool(host) and "*" not in host
    return (
        not is_exact or not listener.certificates or any(each.covers(host) for each in listener.certificates)
    )


def _inherited(
    gateway: _Gateway, listeners: Sequence[_Listener], hosts: Mapping[str, list[str]]
) -> Iterator[Observation]:
    """Yields the faults of a Gateway that concern a route. `hosts` has the route's hosts at each listener."""
    name = gateway.entry.name
    needs = (Attributes("list", GROUP, "gateways", name.namespace),)
    for each in (*gateway.observations, *(it for listener in listeners for it in listener.observations)):
        yield replace(each, text=f"At the Gateway {name.namespace}/{name.name}: {each.text}", needs=needs)
    # A route that is also served without TLS may be meant for that alone.
    state = pb.BAD if all(each.certificates for each in listeners) else pb.BUSY
    for listener in listeners:
        for host in hosts[listener.name]:
            if host != listener.hostname and not _has_certificate_for(listener, host):
                where = f'the listener "{listener.name}" of the Gateway {name.namespace}/{name.name}'
                yield Observation(state, f"The certificate of {where} is not valid for {host}.", needs)
                break
