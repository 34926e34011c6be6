"""Decides which pods of a namespace stay at home.

An *application* is the last controller in a pod's chain of owners, such as a Deployment or an operator's
object, or else the pod itself. Only its name identifies it, so that it is the same after being created again.
"""

from collections.abc import Collection, Container, Iterable, Mapping
from enum import Enum
from typing import Final, NamedTuple

from orchestra.control.home.nodes import is_private_at
from orchestra.objects.exposure import defaults
from orchestra.objects.exposure.nodes import NodePlace
from orchestra.objects.exposure.policy import Policy
from orchestra.objects.exposure.verdicts import EXPOSURE, PUBLIC, Default, ObjectExposure
from orchestra.objects.generic.exposed import Route
from orchestra.objects.names import HOME_LABEL
from orchestra.objects.network.published_ports import host_ip_of, publishes_ports
from orchestra.objects.network.sites import is_public
from orchestra.objects.pods.placement import unscheduled_message
from orchestra.objects.pods.references import SECRET, config_references
from orchestra.objects.volumes import claim_names
from orchestra.pb import core, meta

# Unrelated applications share this namespace.
_SHARED_NAMESPACE: Final = "default"
# A hook has its release's values, and may have to finish before the release's Ingress is created.
_HELM_HOOK: Final = "helm.sh/hook"


class Standing(Enum):
    """Whether a pod may run on an away node. The value says why not."""

    PUBLIC = "it is public"
    # It runs on an away node only if no other one fits, because it may yet become private.
    UNDECIDED = "it is not public"
    TOO_NEW = "its Services and routes may not be known yet"
    RAN_AT_HOME = "its application ran there before a public node joined"
    PRIVATE = "its application is private"
    SHARES_SECRET = "it uses a Secret of an application that stays there"
    NEIGHBOR = "it may serve an application that stays there"
    OPENS_PORT = "`orchestra exposure public` has not opened its port on the node"
    HAS_MUCH_TO_LOSE = "it is not public, and may have secrets or data"

    @property
    def stays_at_home(self) -> bool:
        return self not in (Standing.PUBLIC, Standing.UNDECIDED)

    @property
    def may_become_public(self) -> bool:
        """Whether a Service or a route that is created next would make it PUBLIC."""
        return self in (Standing.UNDECIDED, Standing.HAS_MUCH_TO_LOSE, Standing.NEIGHBOR)

    @property
    def is_known_as_private(self) -> bool:
        return self in (Standing.RAN_AT_HOME, Standing.PRIVATE, Standing.SHARES_SECRET, Standing.NEIGHBOR)

    def spread_nodes(self, allowed: frozenset[str]) -> frozenset[str] | None:
        """Returns `PodShape.home_nodes`.

        A pod that may be public in a moment counts the away nodes as domains, so a required spread makes
        it wait.
        """
        return None if self is Standing.TOO_NEW else allowed

    @property
    def rejection_reason(self) -> str:
        """The scheduler's reason for an away node."""
        return (
            f"node(s) had a public address, and the pod stays at home because {self.value} "
            f"(name the node in a nodeSelector, or label it {HOME_LABEL}=true)"
        )


def reported_standing(pod: core.Pod) -> Standing | None:
    """Returns why the scheduler has kept a pending pod at home, or None if it has not."""
    return standing_in(unscheduled_message(pod))


def standing_in(text: str) -> Standing | None:
    """Returns the standing whose rejection reason is in a text."""
    return next((each for each in Standing if each.rejection_reason in text), None) if text else None


class Member(NamedTuple):
    """A pod, or a workload's pod template."""

    application: str
    # The creationTimestamp of the application, or of the oldest known part of it.
    created: int
    labels: Mapping[str, str]
    secrets: frozenset[str]
    # The owner's choice of exposure, or "".
    choice: str
    has_host_ports: bool
    # Whether it would take something to an away node that cannot be taken back when it becomes private.
    has_much_to_lose: bool


def member_of(pod: core.Pod, top: meta.ObjectMeta) -> Member:
    """`top` belongs to the last known object in the pod's chain of controllers, which may be the pod."""
    secrets = frozenset(name for kind, name in config_references(pod) if kind == SECRET)
    has_account = pod.spec.serviceAccountName not in ("", "default")
    return Member(
        next((each.name for each in top.ownerReferences if each.controller), top.name),
        top.creationTimestamp.seconds,
        dict(pod.metadata.labels),
        secrets,
        pod.metadata.annotations.get(EXPOSURE) or top.annotations.get(EXPOSURE, ""),
        any(defaults.outer_host_ports(pod.spec)),
        bool(secrets or claim_names(pod)) or has_account or _HELM_HOOK in top.annotations,
    )


class Applications:
    """The applications of one namespace. Call `add` with each member before asking for a `standing`.

    `former_applications` and `former_secrets` are the names that the records have for this namespace.
    """

    def __init__(
        self,
        namespace: str,
        services: Iterable[core.Service],
        routes: Iterable[Route],
        away: Collection[NodePlace],
        policy: Policy | None,
        former_applications: Container[str],
        former_secrets: Iterable[str],
    ) -> None:
        self._is_shared = namespace == _SHARED_NAMESPACE
        self._joined = min(place.joined_seconds for place in away)
        self._former = former_applications
        self._at_home: dict[str, Standing] = {}
        self._secrets = set(former_secrets)
        routed: dict[str, set[Standing]] = {}
        for route in routes:
            default = defaults.of_host(route.host)
            is_private = any(is_private_at(place, route.exposure, default, policy) for place in away)
            routed.setdefault(route.service, set()).add(Standing.PRIVATE if is_private else Standing.PUBLIC)
            self._secrets.update(route.secrets if is_private else ())
        # Each Service's selector and standings, by one of the labels that it selects.
        self._services: dict[tuple[str, str], list[tuple[dict[str, str], set[Standing]]]] = {}
        for service in services:
            if selector := dict(service.spec.selector):
                standings = {Standing.UNDECIDED, *routed.get(service.metadata.name, ())}
                standings.update(_of_ports(service, place, policy) for place in away)
                self._services.setdefault(max(selector.items()), []).append((selector, standings))

    def add(self, member: Member) -> None:
        if standing := self._own_reason(member, self._exposures(member)):
            self._at_home[member.application] = standing
            self._secrets |= member.secrets

    def keeps_at_home(self, application: str) -> bool:
        """Whether an application is private, or ran at home."""
        return application in self._at_home

    def standing(self, member: Member) -> Standing:
        exposures = self._exposures(member)
        if standing := self._own_reason(member, exposures) or self._at_home.get(member.application):
            return standing
        if not self._secrets.isdisjoint(member.secrets):
            return Standing.SHARES_SECRET
        is_public = bool(member.choice) or Standing.PUBLIC in exposures
        # Nothing shows which application uses a database. So a namespace counts as one application, and in
        # the shared namespace, any pod behind a Service may be part of any.
        is_related = bool(exposures) or not self._is_shared
        if self._at_home and is_related and not is_public:
            return Standing.NEIGHBOR
        if Standing.OPENS_PORT in exposures or (member.has_host_ports and not member.choice):
            return Standing.OPENS_PORT
        if is_public:
            return Standing.PUBLIC
        return Standing.HAS_MUCH_TO_LOSE if member.has_much_to_lose else Standing.UNDECIDED

    def _own_reason(self, member: Member, exposures: set[Standing]) -> Standing | None:
        if member.created < self._joined or member.application in self._former:
            return Standing.RAN_AT_HOME
        is_private = member.choice not in ("", PUBLIC) or Standing.PRIVATE in exposures
        return Standing.PRIVATE if is_private else None

    def _exposures(self, member: Member) -> set[Standing]:
        """Returns the standings of the Services that select a member, and of the routes to them."""
        labels = member.labels.items()
        candidates = (each for label in labels for each in self._services.get(label, ()))
        return {
            each for selector, standings in candidates if selector.items() <= labels for each in standings
        }


def _of_ports(service: core.Service, place: NodePlace, policy: Policy | None) -> Standing:
    """Returns what a Service's ports outside the cluster are at an away node."""
    exposure = ObjectExposure(service.metadata.annotations).of()
    if exposure.choice:
        return Standing.PUBLIC if exposure.choice == PUBLIC else Standing.PRIVATE
    if publishes_ports(service):
        address = host_ip_of(service)
        is_local = address not in ("", "0.0.0.0", "::") and not is_public(address)
        # Such a port is public only where its pod runs, and the scheduler must not be the one to open it.
        is_private = is_local or is_private_at(place, exposure, Default.IN_SCOPE, policy)
        return Standing.PRIVATE if is_private else Standing.OPENS_PORT
    found = [defaults.of_address(each, place) for each in service.spec.externalIPs]
    if service.spec.type in ("NodePort", "LoadBalancer"):
        found.append(defaults.of_node_port(service, place))
    if any(is_private_at(place, exposure, each, policy) for each in found):
        return Standing.PRIVATE
    return Standing.PUBLIC if found else Standing.UNDECIDED
