"""Connects the "reviewers", which are admission webhooks and admission policies, to the write chain.

A write gets a `WriteReview` from `ReviewDispatcher.begin` if a reviewer matches. Requests whose object is not
stored, such as a Binding or an exec, use `ReviewDispatcher.review_subresource`.

The order is that of Kubernetes. The built-in plugins mutate, then the reviewers, and then both once more if a
reviewer has changed the object. After validation the built-in plugins check the object, then the reviewers,
and quotas come last.
"""

import asyncio
import math
import weakref
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeVar

from orchestra.apiserver import scaling
from orchestra.apiserver.admission.attributes import CONNECT, Attributes, Convert, Json, ObjectType
from orchestra.apiserver.admission.configurations import (
    CONFIGURATION_KINDS,
    STAMP_KEY,
    STAMP_WRITE,
    ConfigurationCache,
)
from orchestra.apiserver.admission.contract import CREATE, DELETE, Reinvocation, Request
from orchestra.apiserver.admission.lookups import LookupCache, LookupRequest
from orchestra.apiserver.authors import Author
from orchestra.apiserver.options import DEFAULT_OPTIONS, WriteOptions
from orchestra.base.errors import ApiError, BadRequest
from orchestra.objects.codec import served_json
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import NAMESPACE, Kind
from orchestra.objects.kinds.registry import Registry
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.ownership import recording
from orchestra.objects.ownership.packing import set_pack, with_expanded_fields
from orchestra.store.mvcc.model import Compare

if TYPE_CHECKING:
    from orchestra.pb import meta

_SCALE: Final = ObjectType("autoscaling/v1", "Scale")


class PreconditionsOutdated(Exception):
    """Cached data that the write has used is outdated. The write chain refreshes its caches and retries."""


class Reviewer:
    """An admission step that is configured by objects in the cluster. It runs only while such objects exist.

    Its methods may run several times for one API call. They raise an ApiError to refuse the request.
    """

    def wants(self, attributes: Attributes) -> bool:
        """Returns whether one of its rules may match the request.

        This runs on each write, so keep it fast.
        """
        raise NotImplementedError

    async def mutate(self, attributes: Attributes, reinvocation: Reinvocation) -> None:
        """Runs one round of changes to the object, which it makes with `attributes.replace_object`."""

    async def validate(self, attributes: Attributes) -> None:
        """Checks the object as it will be stored, after it has passed the built-in validation."""


@dataclass(slots=True)
class _UncachedLookups:
    """Stands in for the write request that `LookupCache` expects, in a review that writes nothing.

    Without a transaction, nothing checks the preconditions, and so nothing would detect an outdated cache.
    `dry_run` is set only because it makes `LookupCache` read from the store instead of its cache.
    """

    dry_run: bool = True
    preconditions: dict[bytes, Sequence[Compare]] = field(default_factory=dict)
    write_options: WriteOptions = DEFAULT_OPTIONS


# The object of a subresource request: a message such as a Binding, or the options of a CONNECT as JSON.
_SubresourceT = TypeVar("_SubresourceT")


class WriteReview:
    """Runs the matching reviewers on one attempt of a write."""

    def __init__(
        self,
        request: Request,
        attributes: Attributes,
        reviewers: Sequence[Reviewer],
        configurations: ConfigurationCache,
    ) -> None:
        self._request = request
        self._attributes = attributes
        self._reviewers = reviewers
        self._configurations = configurations
        # The keys of the preconditions that have already been checked against the store.
        self._checked: set[bytes] = set()
        # `attributes` refers back to this review only weakly. A reference cycle would keep the request in
        # memory until the garbage collector runs.
        review = weakref.proxy(self)
        attributes.set_object = partial(WriteReview._set_object, review)
        attributes.check_preconditions = partial(WriteReview._check_preconditions, review)

    async def mutate(self, run_plugins: Callable[[], Awaitable[None]]) -> None:
        """Lets the reviewers change the object. `run_plugins` runs the built-in mutating plugins."""
        request = self._request

        async def rerun_plugins() -> None:
            await run_plugins()
            self._expose_object(request.packed_managed_fields)

        self._expose_object(request.packed_managed_fields)
        with _marking_review_errors():
            await _mutate(self._reviewers, self._attributes, rerun_plugins)

    async def validate(self) -> None:
        """Lets the reviewers check the object as it will be stored."""
        self._expose_object(packed_managed_fields=None)
        self._attributes.name = self._request.name
        if self._request.kind is NAMESPACE:
            self._attributes.namespace = self._request.name
        with _marking_review_errors():
            for each in self._reviewers:
                await each.validate(self._attributes)

    def _expose_object(self, packed_managed_fields: bytes | None) -> None:
        """Gives the reviewers a copy of the write's current object, with `packed_managed_fields` if given."""
        request = self._request
        attributes = self._attributes
        if attributes.subresource_type is _SCALE:
            attributes.obj = scaling.scale_of(request.obj, request.write_options.resource)
        elif request.operation is not DELETE:
            attributes.obj = copy_of(request.obj)
            if packed_managed_fields is not None:
                set_pack(attributes.obj.metadata, packed_managed_fields)

    def _set_object(self, obj: Any) -> None:
        """Replaces the write's object with `obj`, the result of a webhook's or a policy's patch.

        The patch must not move it to another namespace or rename it, because the caller was authorized for
        the original. In the error messages, "it" is the patch.
        """
        request = self._request
        shown = self._attributes.obj
        metadata = obj.metadata
        before = shown.metadata
        if not request.kind.namespaced:
            metadata.ClearField("namespace")
        elif metadata.namespace in ("", before.namespace):
            metadata.namespace = before.namespace
        else:
            raise BadRequest("it changes the object's namespace")
        if request.operation is not CREATE and metadata.name != before.name:
            raise BadRequest("it changes the object's name")
        if self._attributes.subresource_type is _SCALE:
            # With a number as `current_replicas`, this would fail unless the object has that many replicas.
            request.obj = scaling.with_scale(
                request.obj, obj, current_replicas=None, version=request.write_options.resource
            )
        else:
            # As in Kubernetes, no manager owns the fields that a webhook sets, unless the webhook also
            # patches metadata.managedFields. The comparison uses the unpacked fields, which the webhook saw.
            if (
                not request.subresource
                and metadata.managedFields != with_expanded_fields(shown).metadata.managedFields
            ):
                # If the webhook's managedFields are invalid, the earlier ones are kept.
                request.packed_managed_fields = recording.pack_from_webhook(
                    metadata, request.packed_managed_fields or b""
                )
            request.obj = obj
            request.default_again()
        self._expose_object(request.packed_managed_fields)

    async def _check_preconditions(self) -> None:
        """Checks the preconditions before a webhook is called, each once. Raises: PreconditionsOutdated."""
        preconditions = self._request.preconditions
        unchecked = [each for key in preconditions.keys() - self._checked for each in preconditions[key]]
        if not self._request.dry_run and not await self._configurations.store.holds(unchecked):
            raise PreconditionsOutdated
        # The cached configurations were up to date at this moment, while the write was already in progress. A
        # later change of them need not apply to this write, so its transaction need not check them again.
        preconditions.pop(STAMP_KEY, None)
        self._checked.update(preconditions)


class ReviewDispatcher:
    """Finds the reviewers for each request to one ObjectStore.

    `author` returns the current request's `Author`.
    """

    def __init__(
        self,
        reviewers: Sequence[Reviewer],
        configurations: ConfigurationCache,
        author: Callable[[], Author],
        kinds: Registry,
        convert: Convert,
        lookups: LookupCache,
    ) -> None:
        self.configurations = configurations
        self._reviewers = reviewers
        self._author = author
        self._kinds = kinds
        self._convert = convert
        self._lookups = lookups

    def begin(self, request: Request) -> WriteReview | None:
        """Makes the cached configurations a precondition of a write, and returns its review.

        Returns None if no reviewer matches the write.
        """
        kind = request.kind
        snapshot = self.configurations.current
        if kind in CONFIGURATION_KINDS:
            # Reviewers never see writes of their own configurations, so a broken one can always be removed.
            if not request.subresource:
                request.reservations += STAMP_WRITE
            return None
        request.preconditions[STAMP_KEY] = snapshot.comparisons
        if snapshot.is_empty or request.skips_reviewers:
            return None
        author = self._author()
        # A few of the control plane's own writes are exempt, such as deleting the objects of a deleted CRD.
        if author.is_exempt:
            return None
        name = (request.old or request.obj).metadata.name
        operation = request.operation.value
        attributes = self._attributes(
            operation,
            request.write_options.resource or self._default_resource(kind, request.obj),
            # Some of Orchestra's controllers update a whole object where Kubernetes' would write, say, its
            # status subresource. They set `author.subresource`, so that the same webhook rules match.
            "" if request.operation is DELETE else request.subresource or author.subresource,
            name if kind is NAMESPACE else request.namespace,
            name,
            author,
            request,
        )
        attributes.obj = None if request.operation is DELETE else request.obj
        attributes.old = request.old
        if not (matching := [each for each in self._reviewers if each.wants(attributes)]):
            return None
        if request.subresource == "scale":
            attributes.subresource_type = _SCALE
            attributes.old = scaling.scale_of(request.existing, request.write_options.resource)
        _set_options(attributes, request.write_options, request.dry_run, request.delete_options)
        return WriteReview(request, attributes, matching, self.configurations)

    def wants_subresource(
        self, kind: Kind, subresource: str, namespace: str, name: str, author: Author
    ) -> bool:
        """Returns whether a rule of the cached configurations may match a CREATE of this subresource."""
        if self.configurations.current.is_empty:
            return False
        resource = self._default_resource(kind)
        attributes = self._attributes(
            CREATE.value, resource, subresource, namespace, name, author, _UncachedLookups()
        )
        return any(each.wants(attributes) for each in self._reviewers)

    async def review_subresource(
        self,
        resource: Kind | Resource,
        subresource: str,
        namespace: str,
        name: str,
        subresource_type: ObjectType,
        obj: _SubresourceT,
        *,
        dry_run: bool = False,
        write_options: WriteOptions = DEFAULT_OPTIONS,
        trusts_cache: bool = False,
    ) -> _SubresourceT:
        """Reviews a request whose object is not stored, and returns the object as patched by webhooks.

        The operation is CONNECT if `obj` is a dictionary with the connection's options. Otherwise it is the
        CREATE of the message `obj`, whose type is `subresource_type`.

        The configurations are first read again from the store. With `trusts_cache`, that is done only if a
        cached rule matches the request.

        Raises: ApiError.
        """
        if trusts_cache and self.configurations.current.is_empty:
            return obj
        operation = CONNECT if isinstance(obj, dict) else CREATE.value
        author = self._author()
        served = resource if isinstance(resource, Resource) else self._default_resource(resource)
        make_attributes = partial(
            self._attributes, operation, served, subresource, namespace, name, author, _UncachedLookups()
        )
        if author.is_exempt or (
            trusts_cache and not any(each.wants(make_attributes()) for each in self._reviewers)
        ):
            return obj
        if (await self.configurations.refresh()).is_empty:
            return obj
        attributes = make_attributes()
        attributes.subresource_type = subresource_type
        attributes.obj = obj
        attributes.set_object = partial(setattr, attributes, "obj")
        _set_options(attributes, write_options, dry_run, None)
        matching = [each for each in self._reviewers if each.wants(attributes)]
        with _marking_review_errors():
            # No built-in plugin sees these objects, so there is nothing to rerun.
            await _mutate(matching, attributes, partial(asyncio.sleep, 0))
            for each in matching:
                await each.validate(attributes)
        reviewed: _SubresourceT = attributes.obj
        return reviewed

    def _default_resource(self, kind: Kind, obj: Any = None) -> Resource:
        """Returns the resource for a request that names none. A custom object's apiVersion determines it."""
        api_version = kind.api_version if kind.is_built_in else obj.apiVersion
        return self._kinds.named(api_version, kind.kind) or Resource(kind, api_version)

    def _attributes(
        self,
        operation: str,
        resource: Resource,
        subresource: str,
        namespace: str,
        name: str,
        author: Author,
        lookup_request: LookupRequest,
    ) -> Attributes:
        snapshot = self.configurations.current
        budget_seconds = author.webhook_budget_seconds
        deadline = math.inf if budget_seconds is None else asyncio.get_running_loop().time() + budget_seconds
        return Attributes(
            operation,
            resource,
            subresource,
            namespace,
            name,
            author,
            snapshot,
            self._kinds,
            self._convert,
            self._lookups,
            lookup_request,
            webhook_deadline=deadline,
        )


async def _mutate(
    reviewers: Sequence[Reviewer], attributes: Attributes, rerun_plugins: Callable[[], Awaitable[None]]
) -> None:
    """Runs the rounds of mutation. `rerun_plugins` repeats the built-in mutating plugins between them."""
    reinvocation = Reinvocation()
    for each in reviewers:
        await each.mutate(attributes, reinvocation)
    if not reinvocation.needs_second_round:
        return
    reinvocation.round = 1
    before = attributes.obj
    await rerun_plugins()
    if attributes.obj != before:
        reinvocation.record_change()
    for each in reviewers:
        await each.mutate(attributes, reinvocation)


def _set_options(
    attributes: Attributes, write_options: WriteOptions, dry_run: bool, options: "meta.DeleteOptions | None"
) -> None:
    """Copies a request's options into its attributes. `options` are the DeleteOptions of a delete."""
    attributes.dry_run = dry_run
    attributes.warn = write_options.warn
    if attributes.operation != CONNECT:
        fields: Json = dict(write_options.parameters) if options is None else served_json(options)
        if dry_run:
            fields["dryRun"] = ["All"]
        kind = f"{attributes.operation.capitalize()}Options"
        attributes.options = {"kind": kind, "apiVersion": "meta.k8s.io/v1", **fields}


@contextmanager
def _marking_review_errors() -> Iterator[None]:
    """Marks the API errors raised in the block as coming from a webhook or a policy.

    Callers can then tell such a refusal, after which nothing was written, from an error of the store.
    """
    try:
        yield
    except ApiError as error:
        error.is_from_review = True
        raise
