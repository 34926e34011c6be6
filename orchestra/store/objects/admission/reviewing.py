"""The place of webhooks and admission policies in the chain. Both are `Reviewer`s.

The order is Kubernetes': built-in plugins mutate, reviewers mutate, and both once more if a reviewer has
changed the object. After validation the built-in plugins admit, reviewers validate, and quotas come last.
"""

import asyncio
import math
import weakref
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import field
from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeVar

from orchestra.base.errors import ApiError, BadRequest
from orchestra.base.records import dataclass
from orchestra.objects.codec import served_json
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import NAMESPACE, Kind
from orchestra.objects.kinds.registry import Registry
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.ownership import recording
from orchestra.objects.ownership.packing import public, set_pack
from orchestra.store.mvcc.model import Compare
from orchestra.store.objects import scaling
from orchestra.store.objects.admission.attributes import CONNECT, Attributes, Convert, Json, Part
from orchestra.store.objects.admission.configurations import CONFIGURING, STAMP, STAMPING, Configurations
from orchestra.store.objects.admission.contract import CREATE, DELETE, Request
from orchestra.store.objects.admission.lookups import Facts, Reliant
from orchestra.store.objects.authors import Author
from orchestra.store.objects.options import DEFAULT_OPTIONS, WriteOptions

if TYPE_CHECKING:
    from orchestra.pb import meta

_SCALE: Final = Part("autoscaling/v1", "Scale")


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
        """Changes the object with `attributes.replace`. `again` repeats the built-in plugins."""

    async def validate(self, attributes: Attributes) -> None:
        """Checks the valid object as it will be stored."""


@dataclass(slots=True)
class _Fresh:
    """Makes `Facts` read from the store and not from its cache, for a request that has no transaction."""

    dry_run: bool = True
    premises: dict[bytes, Sequence[Compare]] = field(default_factory=dict)
    how: WriteOptions = DEFAULT_OPTIONS


# What a subresource takes: a message such as a Binding, or the JSON of a connection's options.
_PartT = TypeVar("_PartT")


class Review:
    """One attempt of a write before the reviewers that want it."""

    def __init__(
        self,
        request: Request,
        attributes: Attributes,
        reviewers: Sequence[Reviewer],
        configurations: Configurations,
    ) -> None:
        self._request = request
        self._attributes = attributes
        self._reviewers = reviewers
        self._configurations = configurations
        self._confirmed: set[bytes] = set()
        # Strong references would be a cycle, which would keep the request and the configurations in memory.
        review = weakref.proxy(self)
        attributes.take = partial(Review._take, review)
        attributes.confirm = partial(Review._confirm, review)

    async def mutate(self, built_in: Callable[[], Awaitable[None]]) -> None:
        """Lets the reviewers change the request's object. `built_in` runs the mutating plugins again."""
        request = self._request

        async def again() -> None:
            await built_in()
            self._show(request.managers)

        self._show(request.managers)
        with _marking_errors():
            for each in self._reviewers:
                await each.mutate(self._attributes, again)

    async def validate(self) -> None:
        """Lets the reviewers check the prepared object."""
        self._show(None)
        self._attributes.name = self._request.name
        if self._request.kind is NAMESPACE:
            self._attributes.namespace = self._request.name
        with _marking_errors():
            for each in self._reviewers:
                await each.validate(self._attributes)

    def _show(self, managers: bytes | None) -> None:
        request = self._request
        attributes = self._attributes
        if attributes.part is _SCALE:
            attributes.obj = scaling.scale_of(request.obj, request.how.view)
        elif request.operation is not DELETE:
            attributes.obj = copy_of(request.obj)
            if managers is not None:
                set_pack(attributes.obj.metadata, managers)

    def _take(self, obj: Any) -> None:
        """Makes a patched object that of the write. The caller's rights were checked for its place."""
        request = self._request
        shown = self._attributes.obj
        own = obj.metadata
        before = shown.metadata
        if not request.kind.namespaced:
            own.ClearField("namespace")
        elif own.namespace in ("", before.namespace):
            own.namespace = before.namespace
        else:
            raise BadRequest("it changes the object's namespace")
        if request.operation is not CREATE and own.name != before.name:
            raise BadRequest("it changes the object's name")
        if self._attributes.part is _SCALE:
            request.obj = scaling.scaled(request.obj, obj, None, request.how.view)
        else:
            # As in Kubernetes, no manager owns what a webhook sets, unless the webhook says so.
            if not request.subresource and own.managedFields != public(shown).metadata.managedFields:
                request.managers = recording.pack_given(own, request.managers or b"")
            request.obj = obj
            request.default_again()
        self._show(request.managers)

    async def _confirm(self) -> None:
        premises = self._request.premises
        doubted = [each for key in premises.keys() - self._confirmed for each in premises[key]]
        if not self._request.dry_run and not await self._configurations.store.holds(doubted):
            raise Outdated
        # The write began before any later change of a configuration, so that is no reason to repeat it.
        premises.pop(STAMP, None)
        self._confirmed.update(premises)


class Reviewing:
    """Finds the reviewers of each request to one ObjectStore. `author` returns who makes the current one."""

    def __init__(
        self,
        reviewers: Sequence[Reviewer],
        configurations: Configurations,
        author: Callable[[], Author],
        kinds: Registry,
        convert: Convert,
        facts: Facts,
    ) -> None:
        self.configurations = configurations
        self._reviewers = reviewers
        self._author = author
        self._kinds = kinds
        self._convert = convert
        self._facts = facts

    def begin(self, request: Request) -> Review | None:
        """Makes the write rely on the known configurations. Returns None if no reviewer wants it."""
        kind = request.kind
        configured = self.configurations.current
        if kind in CONFIGURING:
            if not request.subresource:
                request.claims += STAMPING
            return None
        request.premises[STAMP] = configured.holds
        if configured.is_empty or request.is_reviewed or (author := self._author()).is_exempt:
            return None
        name = (request.old or request.obj).metadata.name
        operation = request.operation.value
        attributes = self._attributes(
            operation,
            request.how.view or self._form(kind, request.obj),
            "" if request.operation is DELETE else request.subresource or author.subresource,
            name if kind is NAMESPACE else request.namespace,
            name,
            author,
            request,
        )
        attributes.obj = None if request.operation is DELETE else request.obj
        attributes.old = request.old
        if not (wanting := [each for each in self._reviewers if each.wants(attributes)]):
            return None
        if request.subresource == "scale":
            attributes.part, attributes.old = _SCALE, scaling.scale_of(request.existing, request.how.view)
        _describe(attributes, request.how, request.dry_run, request.options)
        return Review(request, attributes, wanting, self.configurations)

    def wants_part(self, kind: Kind, subresource: str, namespace: str, name: str, author: Author) -> bool:
        """Whether a rule of the known configurations may match a CREATE that `review_part` would get."""
        if self.configurations.current.is_empty:
            return False
        form = self._form(kind)
        attributes = self._attributes(CREATE.value, form, subresource, namespace, name, author, _Fresh())
        return any(each.wants(attributes) for each in self._reviewers)

    async def review_part(
        self,
        resource: Kind | Resource,
        subresource: str,
        namespace: str,
        name: str,
        part: Part,
        obj: _PartT,
        *,
        dry_run: bool = False,
        how: WriteOptions = DEFAULT_OPTIONS,
        trusts_copy: bool = False,
    ) -> _PartT:
        """Reviews a request whose object is not stored, and returns the object as webhooks have left it.

        It is a CONNECT if `obj` is the JSON of its options, and else the CREATE of the message `obj`.
        trusts_copy: no read is made if the known configurations have no rule for the request.
        Raises: ApiError.
        """
        if trusts_copy and self.configurations.current.is_empty:
            return obj
        operation = CONNECT if isinstance(obj, dict) else CREATE.value
        author = self._author()
        form = resource if isinstance(resource, Resource) else self._form(resource)
        make = partial(self._attributes, operation, form, subresource, namespace, name, author, _Fresh())
        if author.is_exempt or (trusts_copy and not any(each.wants(make()) for each in self._reviewers)):
            return obj
        if (await self.configurations.refresh()).is_empty:
            return obj
        attributes = make()
        attributes.part = part
        attributes.obj = obj
        attributes.take = partial(setattr, attributes, "obj")
        _describe(attributes, how, dry_run, None)
        wanting = [each for each in self._reviewers if each.wants(attributes)]
        with _marking_errors():
            for each in wanting:
                await each.mutate(attributes, partial(asyncio.sleep, 0))
            for each in wanting:
                await each.validate(attributes)
        reviewed: _PartT = attributes.obj
        return reviewed

    def _form(self, kind: Kind, obj: Any = None) -> Resource:
        """The form of a request that names none. A custom object has its version in itself."""
        api_version = kind.api_version if kind.is_built_in else obj.apiVersion
        return self._kinds.named(api_version, kind.kind) or Resource(kind, api_version)

    def _attributes(
        self,
        operation: str,
        form: Resource,
        subresource: str,
        namespace: str,
        name: str,
        author: Author,
        reliant: Reliant,
    ) -> Attributes:
        configured = self.configurations.current
        patience = author.patience
        until = math.inf if patience is None else asyncio.get_running_loop().time() + patience
        return Attributes(
            operation, form, subresource, namespace, name, author, configured,
            self._kinds, self._convert, self._facts, reliant, patient_until=until,
        )  # fmt: skip


def _describe(
    attributes: Attributes, how: WriteOptions, dry_run: bool, options: "meta.DeleteOptions | None"
) -> None:
    """Adds the options of a request. `options` are those of a delete."""
    attributes.dry_run = dry_run
    attributes.warn = how.warn
    if attributes.operation != CONNECT:
        fields: Json = dict(how.parameters) if options is None else served_json(options)
        if dry_run:
            fields["dryRun"] = ["All"]
        kind = f"{attributes.operation.capitalize()}Options"
        attributes.options = {"kind": kind, "apiVersion": "meta.k8s.io/v1", **fields}


@contextmanager
def _marking_errors() -> Iterator[None]:
    try:
        yield
    except ApiError as error:
        error.is_from_review = True
        raise
