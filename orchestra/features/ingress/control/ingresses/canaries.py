"""Joins canary Ingresses with their main Ingresses, as ingress-nginx does.

A canary Ingress repeats a host and a path of a main Ingress of its namespace. It has no routes of its own.
Instead, the main Ingress's rule gets the field `canary`, so the canary's backend is served under all of the
main Ingress's annotations, including its access control.

The two find each other through host facts. A canary announces its name for each of its hosts. The main
Ingress answers which paths it has joined or rejected, and the canary reports the rest.
"""

from collections.abc import Iterator, Mapping, Set
from typing import NamedTuple

from orchestra.features.ingress.control.ingresses.balancing import complete_affinity
from orchestra.features.ingress.control.ingresses.host_facts import DEFAULT_BACKEND_HOST, FactKind, HostFact
from orchestra.features.ingress.control.ingresses.problems import Warn
from orchestra.features.ingress.control.ingresses.service_ports import backend_port, find_port
from orchestra.features.ingress.control.route_table import BACKEND_PROTOCOLS
from orchestra.features.ingress.model.annotations.parsing import (
    parse_ingress_settings,
    restricting_annotations,
)
from orchestra.features.ingress.model.annotations.reader import ObjectLookup
from orchestra.features.ingress.model.annotations.settings import IngressSettings
from orchestra.objects.kinds import INGRESS, SERVICE
from orchestra.pb import core, networking
from orchestra.pb import routes_v1_pb2 as routes


class Location(NamedTuple):
    """The fields that a canary and its main Ingress must share. The default value is a `defaultBackend`."""

    host: str = DEFAULT_BACKEND_HOST
    path: str = ""
    path_type: str = ""

    @classmethod
    def of(cls, host: str, path: networking.HTTPIngressPath) -> "Location":
        return cls(host, path.path or "/", path.pathType)

    def __str__(self) -> str:
        if self.host == DEFAULT_BACKEND_HOST:
            return "a default backend"
        return f'the {self.path_type} path "{self.host}{self.path[:100]}"'


class _Candidate(NamedTuple):
    """A canary's backend for one location."""

    ingress: networking.Ingress
    settings: IngressSettings
    backend: networking.IngressBackend


def _backends(ingress: networking.Ingress) -> Iterator[tuple[Location, networking.IngressBackend]]:
    if ingress.spec.HasField("defaultBackend"):
        yield Location(), ingress.spec.defaultBackend
    for rule in ingress.spec.rules:
        for path in rule.ingressRuleValue.http.paths:
            yield Location.of(rule.host, path), path.backend


def _answer_prefix(canary: networking.Ingress, location: Location) -> str:
    """Returns the start of a CANARY_ANSWER's value. The rest says why the canary is rejected, or is empty."""
    return f"{canary.metadata.name} {location.path_type} {location.path!r}\n"


def announce_canary(
    ingress: networking.Ingress, services: Mapping[str, core.Service], facts: Set[HostFact], warn: Warn
) -> tuple[set[HostFact], bool]:
    """Returns the facts of a canary Ingress, and whether any main Ingress has joined it."""
    rejections = {}
    for fact in sorted(facts, key=lambda each: each.value):
        if fact.kind is FactKind.CANARY_ANSWER:
            prefix, _, answer = fact.value.partition("\n")
            rejections[fact.host, f"{prefix}\n"] = answer
    own_facts = set()
    is_joined = False
    namespace = ingress.metadata.namespace
    for location, backend in _backends(ingress):
        own_facts.add(HostFact(location.host, FactKind.CANARY, ingress.metadata.name))
        if backend_port(backend, namespace, services, warn) is None:
            continue
        rejection = rejections.get((location.host, _answer_prefix(ingress, location)))
        if rejection is None:
            why = f'no main Ingress in the namespace "{namespace}" serves {location}'
            warn("NoMainIngress", f"The canary gets no requests, because {why}")
        elif rejection:
            warn("Conflict", f"The canary gets no requests for {location}: {rejection}")
        else:
            is_joined = True
    return own_facts, is_joined


class Canaries:
    """The canaries that have announced themselves for the hosts of one main Ingress."""

    def __init__(
        self, main: networking.Ingress, settings: IngressSettings, facts: Set[HostFact], objects: ObjectLookup
    ) -> None:
        self._main = main
        self._settings = settings
        self._objects = objects
        # The main Ingress's answers to the canaries.
        self.answers: set[HostFact] = set()
        # The oldest comes first.
        self._candidates: dict[Location, list[_Candidate]] = {}
        names = {fact.value for fact in facts if fact.kind is FactKind.CANARY and not settings.is_canary}
        found = filter(None, (objects.get(INGRESS, main.metadata.namespace, name) for name in sorted(names)))
        for ingress in sorted(found, key=lambda each: each.metadata.creationTimestamp.seconds):
            canary_settings = parse_ingress_settings(ingress, objects)
            # The Ingress may have changed since it announced itself.
            if canary_settings.is_canary and not canary_settings.refusals:
                for location, backend in dict(_backends(ingress)).items():
                    candidate = _Candidate(ingress, canary_settings, backend)
                    self._candidates.setdefault(location, []).append(candidate)

    def join(self, rule: routes.Rule, location: Location) -> None:
        """Gives the rule of a location its canary, if it has one. The rule has exactly one backend."""
        winner = ""
        for candidate in self._candidates.get(location, ()):
            rejection = self._unenforced_restriction(candidate.ingress)
            if winner:
                rejection = f'the older canary "{winner}" has it, and there can be only one'
            if not rejection and self._set_canary(rule, location, candidate):
                winner = candidate.ingress.metadata.name
            value = _answer_prefix(candidate.ingress, location) + rejection
            self.answers.add(HostFact(location.host, FactKind.CANARY_ANSWER, value))

    def _unenforced_restriction(self, canary: networking.Ingress) -> str:
        """Returns a message if the canary asks for a restriction that the main Ingress does not have."""
        enforced = restricting_annotations(self._main)
        for key, value in restricting_annotations(canary).items():
            if enforced.get(key) != value:
                return (
                    f'the access control of the main Ingress "{self._main.metadata.name}" applies, '
                    f"and would not enforce {key}. Add it there, or remove it here"
                )
        return ""

    def _set_canary(self, rule: routes.Rule, location: Location, candidate: _Candidate) -> bool:
        """Returns False if the canary's backend does not exist."""
        reference = candidate.backend.service
        service = self._objects.get(SERVICE, self._main.metadata.namespace, reference.name)
        port = find_port(service, reference.port) if service is not None else None
        if port is None:
            return False
        rule.canary.CopyFrom(candidate.settings.canary)
        backend = rule.canary.backend
        backend.CopyFrom(rule.backends[0])
        backend.ClearField("fallback")
        backend.service = reference.name
        backend.port = port.port
        if port.appProtocol and not self._settings.backend_protocol:
            backend.protocol = BACKEND_PROTOCOLS.get(port.appProtocol.lower(), routes.Backend.HTTP)
        # Of a canary's other annotations, only those for choosing an endpoint count.
        backend.balancing.SetInParent()
        backend.balancing.MergeFrom(candidate.settings.rule.balancing)
        if candidate.settings.canary_inherits_affinity:
            backend.balancing.ClearField("affinity")
            if rule.balancing.HasField("affinity"):
                backend.balancing.affinity.CopyFrom(rule.balancing.affinity)
        if backend.balancing.HasField("affinity"):
            complete_affinity(backend.balancing.affinity, rule.path, location.path, service)
        return True
