"""The place of webhooks and admission policies in the chain. Both are `Reviewer`s.

The order is Kubernetes': built-in plugins mutate, reviewers mutate, and both once more if a reviewer has
changed the object. After validation the built-in plugins admit, reviewers validate, and quotas come last.
"""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field

from orchestra.objects.codec import served_json
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import NAMESPACE, ApiObject
from orchestra.objects.kinds.registry import Registry
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.ownership.packing import set_pack
from orchestra.store.mvcc.model import Compare
from orchestra.store.objects import scaling
from orchestra.store.objects.admission.attributes import Attributes, Json, Part
from orchestra.store.objects.admission.configurations import CONFIGURING, STAMP, STAMPING, Configurations
from orchestra.store.objects.admission.contract import DELETE, Request
from orchestra.store.objects.admission.facts import Facts
from orchestra.store.objects.authors import Author

_SCALE = Part("autoscaling/v1", "Scale")


class Outdated(Exception):
    """What the write relies on has changed. The chain asks for another attempt."""


class Reviewer:
    """Admission that objects of the cluster configure. It is asked only while there are such objects.

    Its steps may be repeated for one call. They raise an ApiError to refuse the request.
    """

    def wants(self, attributes: Attributes) -> bool:
        """Whether one of its rules may match. This is asked at each write, and has to be quick."""
        raise NotImplementedError

    async def mutate(self, attributes: Attributes, again: Callable[[], Awaitable[None]]) -> None:
        """Replaces `attributes.obj`, and never changes it in place. `again` repeats the built-in plugins."""

    async def validate(self, attributes: Attributes) -> None:
        """Checks the valid object as it will be stored."""


@dataclass(slots=True)
class _Fresh:
    """Makes `Facts` read each object anew, for a request that has no transaction."""

    dry_run: bool = True
    premises: dict[bytes, Sequence[Compare]] = field(default_factory=dict)


class Review:
    """One attempt of a write before the reviewers that want it."""

    def __init__(self, request: Request, attributes: Attributes, reviewers: Sequence[Reviewer]) -> None:
        self._request = request
        self._attributes = attributes
        self._reviewers = reviewers

    async def mutate(self, built_in: Callable[[], Awaitable[None]]) -> None:
        """Lets the reviewers change the request's object. `built_in` runs the mutating plugins again."""
        attributes = self._attributes

        async def again() -> None:
            self._take()
            await built_in()
            self._show(self._request.managers)

        self._show(self._request.managers)
        shown = attributes.obj
        for each in self._reviewers:
            await each.mutate(attributes, again)
        if attributes.obj is not shown:
            self._take()

    async def validate(self) -> None:
        """Lets the reviewers check the prepared object."""
        self._show(None)
        self._attributes.name = self._request.name
        if self._request.kind is NAMESPACE:
            self._attributes.namespace = self._request.name
        for each in self._reviewers:
            await each.validate(self._attributes)

    def _show(self, managers: bytes | None) -> None:
        request, attributes = self._request, self._attributes
        if attributes.part is _SCALE:
            attributes.obj, attributes.old = (
                scaling.scale_of(request.obj, request.how.view),
                scaling.scale_of(request.old, request.how.view),
            )
        elif request.operation is not DELETE:
            attributes.obj = copy_of(request.obj)
            if managers is not None:
                set_pack(attributes.obj.metadata, managers)

    def _take(self) -> None:
        request, obj = self._request, self._attributes.obj
        if self._attributes.part is _SCALE:
            request.obj = scaling.scaled(request.obj, obj, None, request.how.view)
        elif obj is not None:
            request.obj = copy_of(obj)


class Reviewing:
    """Finds the reviewers of each write of one ObjectStore. `author` returns who makes the current one."""

    def __init__(
        self,
        reviewers: Sequence[Reviewer],
        configurations: Configurations,
        author: Callable[[], Author],
        kinds: Registry,
        facts: Facts,
    ) -> None:
        self.configurations = configurations
        self._reviewers = reviewers
        self._author = author
        self._facts = facts
        self._kinds = kinds

    def begin(self, request: Request) -> Review | None:
        """Makes the write rely on the known configurations. Returns None if no reviewer wants it."""
        kind, configured = request.kind, self.configurations.current
        if kind in CONFIGURING:
            if not request.subresource:
                request.claims += STAMPING
            return None
        request.premises[STAMP] = configured.holds
        if configured.is_empty or request.is_reviewed or (author := self._author()).is_exempt:
            return None
        name = (request.old or request.obj).metadata.name
        subresource = "" if request.operation is DELETE else request.subresource
        attributes = Attributes(
            request.operation.value,
            request.how.view or self._kinds.named(kind.api_version, kind.kind) or Resource(kind),
            subresource,
            name if kind is NAMESPACE else request.namespace,
            name,
            None if request.operation is DELETE else request.obj,
            request.old,
            _SCALE if subresource == "scale" else None,
            request.dry_run,
            _options(request),
            author,
            request.how.warn,
            configured,
            self._kinds,
            self._facts,
            request,
        )
        wanting = [each for each in self._reviewers if each.wants(attributes)]
        return Review(request, attributes, wanting) if wanting else None


def _options(request: Request) -> Json:
    options: ApiObject = request.options
    fields: Json = dict(request.how.parameters) if options is None else served_json(options)
    if request.dry_run:
        fields["dryRun"] = ["All"]
    kind = f"{request.operation.value.capitalize()}Options"
    return {"kind": kind, "apiVersion": "meta.k8s.io/v1", **fields}
