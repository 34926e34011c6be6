"""Checks the cluster's entry points for requests: Ingresses, Gateways and the Gateway API's routes.

The checks mostly repeat what a controller has found: they ask the Ingress controller for an Ingress's
problems, and read those of the other kinds from their status conditions. Backends are not checked here.
"""

from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import Final, NamedTuple

from orchestra.aio.time_slicing import yield_if_due
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.scheduling.formatting import abbreviated_list
from orchestra.features.diagnosis.control.formatting import sentence
from orchestra.features.diagnosis.control.permissions import listing
from orchestra.features.diagnosis.control.route_checks import authentication
from orchestra.features.diagnosis.control.route_checks.certificates import certificate_fault, expiry_warning
from orchestra.features.diagnosis.control.route_checks.observations import (
    GRACE_NS,
    Cause,
    Observation,
    unchecked,
    worst_first,
)
from orchestra.features.diagnosis.control.route_checks.rules import (
    RouteRule,
    rules_of_ingress,
    rules_of_route,
)
from orchestra.features.diagnosis.control.sources import InsightSources
from orchestra.features.diagnosis.model.guard import CheckGuard
from orchestra.features.ingress.control.gateways.plans.hostnames import intersection
from orchestra.features.ingress.control.gateways.plans.inputs import (
    GATEWAY,
    GATEWAY_CLASS,
    LISTENER_SET,
    ROUTE_KINDS,
    Json,
    ResourceRef,
)
from orchestra.features.ingress.control.tls_secrets import CheckedCertificate
from orchestra.features.ingress.model.annotations.parsing import restricting_annotations
from orchestra.features.ingress.model.exposing import addresses_of
from orchestra.features.ingress.model.https import read_certificate_statuses, requested_issuer
from orchestra.informers import Informer
from orchestra.objects import kinds
from orchestra.objects.codec.content import content_of
from orchestra.objects.kinds import ApiObject, Kind, kind_of
from orchestra.objects.network.gateways import CONTROLLER, GROUP
from orchestra.objects.network.ingress_classes import OWN_CLASS, class_of, served_names
from orchestra.objects.times import ns_of
from orchestra.objects.workloads.applications import ObjectName
from orchestra.pb import insight_v1_pb2 as pb
from orchestra.pb import networking
from orchestra.security.auth.model import Attributes

# How long a missing address is normal. The proxy may have to be downloaded and started first.
_ADDRESS_GRACE_NS: Final = 60 * NS_PER_SECOND
_MESSAGE_CHARS_MAX: Final = 1024
# How many certificate statuses are read from an object's annotation, which users can write.
_CERTIFICATE_STATUSES_MAX: Final = 100
# The name suffixes of the annotations that turn on an access check, and do not merely adjust it.
_DECIDING_ANNOTATIONS: Final = ("auth-type", "auth-url", "auth-tls-secret", "-source-range", "sign-in")
# What reading a malformed object raises. A CustomResourceDefinition without a schema admits any content.
_MALFORMED_ERRORS: Final = KeyError, TypeError, AttributeError, ValueError, OverflowError


@dataclass(slots=True)
class EntryPoint:
    """The result of checking an Ingress, a Gateway or a route."""

    name: ObjectName
    # A sentence about where it is served.
    summary: str = ""
    # What is wrong with the object itself, the worst first.
    observations: list[Observation] = field(default_factory=list)
    # For an Ingress or a route: which hosts and paths go to which backends.
    rules: Sequence[RouteRule] = ()
    # Whether Orchestra's proxy serves it, as opposed to another controller.
    is_ours: bool = False
    # For a route: the host names against which `orchestra why` matches a URL. They are its spec.hostnames,
    # plus those that a listener narrows down: `*.example.org` at a listener for `a.example.org` adds the
    # latter. None for an Ingress or a Gateway.
    hosts: Sequence[str] | None = None
    # Whether another namespace's protected path keeps requests that some of its rules match.
    yields_requests: bool = False


class _CheckedListener(NamedTuple):
    """The result of checking one listener of a Gateway."""

    name: str
    hostname: str
    port: int
    # For an HTTPS listener of Orchestra with usable Secrets, their certificates.
    certificates: Sequence[CheckedCertificate]
    observations: list[Observation]


class _CheckedGateway(NamedTuple):
    """The result of checking a Gateway or a ListenerSet, with the details for checking its routes."""

    entry: EntryPoint
    listeners: list[_CheckedListener]
    # The observations that concern all of its listeners.
    observations: list[Observation]


def is_entry_point(kind: Kind) -> bool:
    """Whether EntryPointChecks can check the objects of a kind."""
    return kind is kinds.INGRESS or (kind.group == GROUP and kind.kind in (GATEWAY, *ROUTE_KINDS))


class EntryPointChecks:
    """One pass over the entry points. It caches results, so create a new one for each pass."""

    def __init__(self, sources: InsightSources, now_ns: int, checks: CheckGuard) -> None:
        self._checks = checks
        self._informers = sources.hub.informers
        # None until the cluster first has an Ingress or the Gateway API CRDs.
        self._edge = sources.edge()
        self._caches: Mapping[str, Informer] = {} if self._edge is None else self._edge.gateway_caches
        reports = {} if self._edge is None else self._edge.proxies.current_reports()
        self._auth_failures = authentication.failures_by_route(reports)
        self._now_ns = now_ns
        self._served_classes = served_names(self._informers.of(kinds.INGRESS_CLASS).list())
        self._gateways: dict[ResourceRef, _CheckedGateway | None] = {}

    async def check_all(self, namespace: str = "") -> AsyncIterator[EntryPoint]:
        """Checks and yields the entry points of a namespace, or with "" those of the whole cluster."""
        custom = (self._caches[kind] for kind in (GATEWAY, *ROUTE_KINDS) if kind in self._caches)
        caches: tuple[Informer, ...] = (self._informers.of(kinds.INGRESS), *custom)
        for cache in caches:
            keys = [(namespace, name) for name in cache.names(namespace)] if namespace else cache.all_keys()
            for key in keys:
                await yield_if_due(for_response=True)
                if (obj := cache.get(*key)) is not None:
                    yield await self.check(obj)

    async def check(self, obj: ApiObject) -> EntryPoint:
        """Checks an object of a kind for which `is_entry_point` is true."""
        name = ObjectName.of(obj)
        with self._checks.guard(name.kind):
            return await self._check(obj)
        return EntryPoint(name, observations=[unchecked(self._checks.failures.pop(name.kind))])

    async def _check(self, obj: ApiObject) -> EntryPoint:
        try:
            if isinstance(obj, kinds.INGRESS.message):
                entry = self._check_ingress(obj)
            elif kind_of(obj).kind == GATEWAY:
                entry = (await self._check_gateway(obj)).entry
            else:
                entry = await self._check_route(obj)
        except _MALFORMED_ERRORS:
            if kind_of(obj) is kinds.INGRESS:
                raise
            text = "It does not have the form that the Gateway API defines."
            return EntryPoint(ObjectName.of(obj), observations=[Observation(pb.BAD, text)])
        failures = self._auth_failures.get(_source_of(entry.name), ())
        entry.observations = worst_first((*entry.observations, *authentication.auth_server_faults(failures)))
        return entry

    def _is_younger(self, obj: ApiObject, age_ns: int) -> bool:
        return self._now_ns < ns_of(obj.metadata.creationTimestamp) + age_ns

    def _check_ingress(self, ingress: networking.Ingress) -> EntryPoint:
        name = ObjectName.of(ingress)
        addresses = addresses_of(ingress)
        class_name = class_of(ingress)
        served = None if self._edge is None else self._edge.table.routes_of(_source_of(name))
        rules = rules_of_ingress(ingress, authentication.served_auth_backend(served))
        entry = EntryPoint(name, rules=rules, is_ours=class_name in self._served_classes)
        if not entry.is_ours:
            entry.summary = f'Its class "{class_name}" belongs to another controller, which is not checked.'
            if addresses:
                entry.summary = f"Another controller serves it at {', '.join(addresses[:3])}."
            elif self._informers.find(kinds.INGRESS_CLASS, "", class_name) is None:
                why = f'there is no IngressClass "{class_name}"' if class_name else "it names no class"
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
        # The controller reports the same problems in Events, so the right to list those is enough to see
        # them.
        permissions = (listing(kinds.EVENT, name.namespace),)
        problems = () if self._edge is None else self._edge.ingress_problems((name.namespace, name.name))
        for reason, message in problems:
            entry.yields_requests |= reason == "ProtectedPath"
            if reason == "IgnoredAnnotation":
                entry.observations.append(Observation(pb.IDLE, sentence(message)))
            elif reason == "UnprotectedPath":
                entry.observations.append(Observation(pb.BUSY, sentence(message), permissions))
            elif reason != "BackendNotFound":
                # BackendNotFound is skipped, because the check of the backends reports it in more detail.
                entry.observations.append(Observation(pb.BAD, sentence(message), permissions))
        entry.observations += self._certificate_problems(ingress, self._certificates_of(ingress))
        if addresses:
            schemes = ", but only over HTTP" if any(rule.is_http_only for rule in entry.rules) else ""
            entry.summary = f"It is served at {', '.join(addresses[:3])}{schemes}."
            entry.observations += _restrictions(ingress)
        elif any(reason == "Refused" for reason, _ in problems):
            entry.summary = "It is refused, so its paths respond with 503."
        elif not any(each.state == pb.BAD for each in entry.observations):
            is_new = self._is_younger(ingress, _ADDRESS_GRACE_NS)
            entry.observations.append(Observation(pb.BUSY, "It has no address yet.", is_minor=is_new))
        return entry

    def _certificates_of(self, ingress: networking.Ingress) -> Iterator[CheckedCertificate]:
        for each in ingress.spec.tls[:_CERTIFICATE_STATUSES_MAX]:
            found = self._edge and self._edge.secrets.load(ingress.metadata.namespace, each.secretName)
            if isinstance(found, CheckedCertificate):
                yield found

    def _certificate_problems(
        self, obj: ApiObject, served: Iterator[CheckedCertificate]
    ) -> Iterator[Observation]:
        """Yields the problems of the certificates that Orchestra issues for `obj`, or else of `served`."""
        now = self._now_ns // NS_PER_SECOND
        if requested_issuer(obj.metadata.annotations):
            for status in read_certificate_statuses(obj.metadata.annotations)[:_CERTIFICATE_STATUSES_MAX]:
                if (fault := certificate_fault(obj, status, now)) is not None:
                    yield fault
            return
        for each in served:
            if when := expiry_warning(each.not_before, each.not_after, now):
                text = f"Its certificate in the Secret {each.certificate.name} {when}."
                state = pb.BUSY if each.not_after > now else pb.BAD
                yield Observation(state, text, advice="Renew the certificate.", cause=Cause.CERTIFICATE)

    def _false_condition(self, obj: ApiObject, status: Json, types: Sequence[str]) -> Observation | None:
        """Reports the first of these condition types that is false for the current generation, if any."""
        conditions = {each["type"]: each for each in status.get("conditions", ())}
        for condition in filter(None, map(conditions.get, types)):
            is_current = (
                condition.get("observedGeneration", obj.metadata.generation) >= obj.metadata.generation
            )
            if condition["status"] == "False" and is_current:
                text = _condition_text(condition)
                since_ns = datetime.fromisoformat(condition["lastTransitionTime"]).timestamp() * NS_PER_SECOND
                if (
                    condition["reason"] in ("Pending", "AddressNotAssigned")
                    and self._now_ns < since_ns + GRACE_NS
                ):
                    return Observation(pb.BUSY, text, is_minor=True)
                return Observation(pb.BAD, text)
        return None

    async def _check_gateway(self, obj: ApiObject) -> _CheckedGateway:
        content = content_of(obj)
        spec = content["spec"]
        status = content.get("status", {})
        classes = self._caches.get(GATEWAY_CLASS)
        gateway_class = None if classes is None else classes.get("", spec["gatewayClassName"])
        is_ours = (
            gateway_class is not None and content_of(gateway_class)["spec"]["controllerName"] == CONTROLLER
        )
        entry = EntryPoint(ObjectName.of(obj), is_ours=is_ours)
        if addresses := [str(each["value"]) for each in status.get("addresses", ())[:3]]:
            entry.summary = f"It is served at {', '.join(addresses)}."
        elif gateway_class is not None and not is_ours:
            entry.summary = "Its class belongs to another controller."
        listeners = await self._check_listeners(obj, content, is_ours=is_ours)
        listener_faults = [each for listener in listeners for each in listener.observations]
        # A Gateway that is not programmed because of one listener may still serve the others.
        failed = self._false_condition(
            obj, status, ("Accepted",) if listener_faults else ("Accepted", "Programmed")
        )
        gateway_faults = [] if failed is None else [failed]
        if gateway_class is None:
            text = f'There is no GatewayClass "{spec["gatewayClassName"]}", so no controller serves it.'
            advice = f"Set its gatewayClassName to `{OWN_CLASS}`, or install its controller."
            gateway_faults.append(
                Observation(pb.BUSY, text, advice=advice, is_minor=self._is_younger(obj, GRACE_NS))
            )
        elif is_ours and not addresses and not gateway_faults and not listener_faults:
            is_new = self._is_younger(obj, _ADDRESS_GRACE_NS)
            gateway_faults.append(Observation(pb.BUSY, "It has no address yet.", is_minor=is_new))
        served = (each for listener in listeners for each in listener.certificates)
        entry.observations = [*gateway_faults, *listener_faults, *self._certificate_problems(obj, served)]
        return _CheckedGateway(entry, listeners, gateway_faults)

    async def _check_listener_set(self, obj: ApiObject) -> _CheckedGateway:
        """Checks a ListenerSet for the routes that are attached to it. It is no entry point of its own."""
        content = content_of(obj)
        parent, _, _ = _parent_key(content["spec"]["parentRef"], obj.metadata.namespace)
        gateway = await self._parent(parent) if parent.kind == GATEWAY else None
        is_ours = gateway is not None and gateway.entry.is_ours
        listeners = await self._check_listeners(obj, content, is_ours=is_ours)
        has_listener_faults = any(listener.observations for listener in listeners)
        failed = (
            None
            if has_listener_faults
            else self._false_condition(obj, content.get("status", {}), ("Programmed",))
        )
        if gateway is None:
            failed = Observation(
                pb.BAD, f"There is no {parent.kind} {parent.namespace}/{parent.name}, which it names."
            )
        entry = EntryPoint(ObjectName.of(obj), is_ours=is_ours)
        return _CheckedGateway(entry, listeners, [] if failed is None else [failed])

    async def _check_listeners(
        self, obj: ApiObject, content: Json, *, is_ours: bool
    ) -> list[_CheckedListener]:
        statuses = {each["name"]: each for each in content.get("status", {}).get("listeners", ())}
        listeners = []
        for spec in content["spec"]["listeners"]:
            await yield_if_due(for_response=True)
            listeners.append(self._check_listener(obj, spec, statuses.get(spec["name"], {}), is_ours=is_ours))
        return listeners

    def _check_listener(
        self, gateway: ApiObject, listener_spec: Json, status: Json, *, is_ours: bool
    ) -> _CheckedListener:
        name = str(listener_spec["name"])
        hostname = str(listener_spec.get("hostname", ""))
        if (
            failed := self._false_condition(gateway, status, ("Accepted", "Programmed", "ResolvedRefs"))
        ) is not None:
            failed = replace(failed, text=f'The listener "{name}" does not work. {failed.text}')
            return _CheckedListener(name, hostname, int(listener_spec["port"]), (), [failed])
        certificates = []
        # A Secret in another namespace may be used only with a ReferenceGrant. The controller has checked
        # that if the listener's condition Programmed is true, so the Secrets are read only then.
        if (
            is_ours
            and self._edge is not None
            and listener_spec["protocol"] == "HTTPS"
            and _is_condition_true(gateway, status, "Programmed")
        ):
            for each in listener_spec["tls"]["certificateRefs"]:
                found = self._edge.secrets.load(
                    each.get("namespace") or gateway.metadata.namespace, each["name"]
                )
                if isinstance(found, CheckedCertificate):
                    certificates.append(found)
        listener = _CheckedListener(name, hostname, int(listener_spec["port"]), certificates, [])
        if not _has_certificate_for(listener, hostname):
            text = f'The certificate of the listener "{name}" is not valid for {hostname}.'
            listener.observations.append(Observation(pb.BAD, text))
        return listener

    async def _parent(self, key: ResourceRef) -> _CheckedGateway | None:
        """Returns the result for a Gateway or a ListenerSet, or None if that is missing or malformed."""
        if key not in self._gateways:
            obj = self._caches[key.kind].get(key.namespace, key.name) if key.kind in self._caches else None
            check = self._check_gateway if key.kind == GATEWAY else self._check_listener_set
            try:
                self._gateways[key] = None if obj is None else await check(obj)
            except _MALFORMED_ERRORS:
                # The Gateway's own check reports that.
                self._gateways[key] = None
        return self._gateways[key]

    async def _check_route(self, obj: ApiObject) -> EntryPoint:
        content = content_of(obj)
        name = ObjectName.of(obj)
        spec = content["spec"]
        statuses = content.get("status", {}).get("parents", ())
        entry = EntryPoint(name, rules=rules_of_route(name.kind, name.namespace, spec))
        # "" stands for any host.
        hostnames = [str(each) for each in spec.get("hostnames") or ("",)]
        hosts = dict.fromkeys(filter(None, hostnames))
        is_new = self._is_younger(obj, GRACE_NS)
        attached = []
        if not spec.get("parentRefs"):
            entry.observations.append(Observation(pb.BAD, "It has no parentRefs, so no Gateway serves it."))
        for parent in spec.get("parentRefs", ()):
            await yield_if_due(for_response=True)
            key = _parent_key(parent, name.namespace)
            ref, section, port = key
            if parent.get("group", GROUP) != GROUP or ref.kind not in (GATEWAY, LISTENER_SET):
                continue
            gateway = await self._parent(ref)
            gateway_name = f"{ref.kind} {ref.namespace}/{ref.name}"
            status: Json = next(
                (it for it in statuses if _parent_key(it["parentRef"], name.namespace) == key), {}
            )
            entry.is_ours |= gateway is not None and gateway.entry.is_ours
            if (refused := self._false_condition(obj, status, ("Accepted",))) is not None:
                entry.observations.append(replace(refused, text=f"The {gateway_name} says: {refused.text}"))
            elif gateway is None:
                text = f"No {gateway_name} has accepted it."
                advice = "Check the name and the namespace in its parentRefs."
                entry.observations.append(
                    Observation(pb.BUSY if is_new else pb.BAD, text, advice=advice, is_minor=is_new)
                )
            elif not status and ref.kind == LISTENER_SET and gateway.observations:
                entry.observations += _gateway_faults(gateway, listeners=(), hosts={})
            elif not status:
                text = f"The {gateway_name} has not accepted it yet."
                entry.observations.append(
                    Observation(pb.BUSY, text, is_minor=is_new or not gateway.entry.is_ours)
                )
            else:
                attached.append(gateway_name)
                listeners = [
                    it for it in gateway.listeners if section in ("", it.name) and port in (0, it.port)
                ]
                served = {it.name: _shared_hosts(it, hostnames) for it in listeners}
                hosts.update(dict.fromkeys(host for names in served.values() for host in names))
                entry.observations += _gateway_faults(
                    gateway, [it for it in listeners if served[it.name]], served
                )
                entry.observations += self._rule_problems(obj, entry, status)
        if attached:
            entry.summary = f"It is attached to the {attached[0]}."
        entry.hosts = list(hosts)
        if not statuses or not all(_is_condition_true(obj, each, "ResolvedRefs") for each in statuses):
            # ResolvedRefs is not known to be true, so a backend in another namespace may lack its
            # ReferenceGrant. Leave such backends out, so that the results reveal nothing about Services that
            # the route is not permitted to use.
            entry.rules = [
                rule._replace(backends=tuple(it for it in rule.backends if it.namespace == name.namespace))
                for rule in entry.rules
            ]
        return entry

    def _rule_problems(self, route: ApiObject, entry: EntryPoint, status: Json) -> Iterator[Observation]:
        """Yields the problems with its rules that an accepted route's status reports."""
        conditions = {each["type"]: each for each in status.get("conditions", ())}
        if (unresolved := self._false_condition(route, status, ("ResolvedRefs",))) is not None:
            is_local = all(
                it.namespace == entry.name.namespace for rule in entry.rules for it in rule.backends
            )
            # A missing Service of the same namespace is reported in more detail by the check of the backends.
            if not (is_local and conditions["ResolvedRefs"]["reason"] == "BackendNotFound"):
                yield unresolved
        if _is_condition_true(route, status, "PartiallyInvalid"):
            yield Observation(pb.BAD, _condition_text(conditions["PartiallyInvalid"]))
        source = _source_of(entry.name)
        # If the route has lost a conflict, the condition Accepted is still true, but its message describes
        # the conflict.
        if self._edge is not None and "Accepted" in conditions and self._edge.table.conflicts_of(source):
            yield Observation(pb.BAD, _condition_text(conditions["Accepted"]))


def _source_of(name: ObjectName) -> str:
    return f"{name.kind}/{name.namespace}/{name.name}"


def _restrictions(ingress: networking.Ingress) -> Iterator[Observation]:
    """Yields a remark on the annotations that can explain a status such as 401 or 403, if there are any."""
    names = [key.rpartition("/")[2] for key in restricting_annotations(ingress)]
    if deciding := [name for name in names if name.endswith(_DECIDING_ANNOTATIONS)]:
        yield Observation(pb.IDLE, f"Access to it is subject to {abbreviated_list(deciding)}.")


def _condition_text(condition: Json) -> str:
    return sentence(str(condition.get("message") or condition["reason"])[:_MESSAGE_CHARS_MAX])


def _is_condition_true(obj: ApiObject, status: Json, condition_type: str) -> bool:
    """Whether a condition is true for the object's present generation."""
    wanted = condition_type, "True", obj.metadata.generation
    return any(
        (it["type"], it["status"], it.get("observedGeneration")) == wanted
        for it in status.get("conditions", ())
    )


def _parent_key(parent: Json, namespace: str) -> tuple[ResourceRef, str, int]:
    """Returns a parentRef's object, sectionName and port. The last two may be "" and 0."""
    ref = ResourceRef(
        str(parent.get("kind", GATEWAY)), str(parent.get("namespace") or namespace), str(parent["name"])
    )
    return ref, str(parent.get("sectionName", "")), int(parent.get("port", 0))


def _shared_hosts(listener: _CheckedListener, hostnames: Sequence[str]) -> list[str]:
    """Returns the intersections of a route's host names with a listener's."""
    shared = (intersection(listener.hostname, each) for each in hostnames)
    return [each for each in shared if each is not None]


def _has_certificate_for(listener: _CheckedListener, host: str) -> bool:
    """False only if the listener is known to present a wrong certificate for an exact host name."""
    is_exact = bool(host) and "*" not in host
    return (
        not is_exact or not listener.certificates or any(each.covers(host) for each in listener.certificates)
    )


def _gateway_faults(
    gateway: _CheckedGateway, listeners: Sequence[_CheckedListener], hosts: Mapping[str, list[str]]
) -> Iterator[Observation]:
    """Yields the faults of a Gateway that concern a route. `hosts` has the route's hosts at each listener."""
    name = gateway.entry.name
    permissions = (Attributes("list", GROUP, f"{name.kind.lower()}s", name.namespace),)
    for each in (*gateway.observations, *(it for listener in listeners for it in listener.observations)):
        yield replace(
            each,
            text=f"At the {name.kind} {name.namespace}/{name.name}: {each.text}",
            required_permissions=permissions,
        )
    # If the route is also served without TLS, it may be meant only for plain HTTP, so this is just a warning.
    state = pb.BAD if all(each.certificates for each in listeners) else pb.BUSY
    for listener in listeners:
        for host in hosts[listener.name]:
            if host != listener.hostname and not _has_certificate_for(listener, host):
                where = f'the listener "{listener.name}" of the {name.kind} {name.namespace}/{name.name}'
                yield Observation(state, f"The certificate of {where} is not valid for {host}.", permissions)
                break
