"""Converts custom objects between the versions of their CustomResourceDefinition, by webhook if it has one.

An object's `schemaHash` names the schema by which it was last pruned and defaulted. If that is the version's
current schema, those steps are skipped.
"""

import asyncio
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeVar

from orchestra.apiserver.admission.contract import run_in_thread_if_long
from orchestra.apiserver.admission.webhooks import advice
from orchestra.apiserver.authors import AUTHOR
from orchestra.apiserver.extension_client import ExtensionClient, FailureCause, RemoteError
from orchestra.apiserver.turns import waiting_for_webhook
from orchestra.base.errors import InternalError
from orchestra.base.offloading import OFFLOAD_THRESHOLD_BYTES
from orchestra.objects.copying import copy_of
from orchestra.objects.custom import CustomVersion
from orchestra.objects.custom.conversion_review import ConversionError, ConversionReview

if TYPE_CHECKING:
    from orchestra.pb import custom

T = TypeVar("T")

# The time for one call of a webhook. Kubernetes has no limit but that of the whole request.
WEBHOOK_SECONDS: Final = 30.0
# A batch for one webhook call ends when it reaches this many objects or this many bytes.
BATCH_OBJECTS: Final = 500
BATCH_BYTES: Final = 512 << 10
# A response may have twice the size of its request, plus this many bytes.
_GROWTH_BYTES: Final = 3 << 20


class Converter:
    """Converts the custom objects of one ObjectStore."""

    def __init__(self, remote: ExtensionClient, new_uid: Callable[[], str]) -> None:
        self._remote = remote
        self._new_uid = new_uid

    async def served(
        self, objects: "Sequence[custom.CustomObject]", target: Any
    ) -> "list[custom.CustomObject]":
        """Returns stored objects as they are served in `target`, a `CustomVersion`.

        Each object is first pruned and defaulted in the version in which it is stored. Raises: InternalError.
        """
        found: list[custom.CustomObject] = []
        for batch in batches(objects, lambda obj: obj.ByteSize()):
            if found:
                await asyncio.sleep(0)
            stored_versions = [_stored_version(obj, target) for obj in batch]
            pairs = list(zip(stored_versions, batch, strict=True))
            to_prune = [
                (stored_version, obj)
                for stored_version, obj in pairs
                if obj.schemaHash != stored_version.schema_hash
            ]
            pruned = await run_in_thread_if_long(_needs_thread(to_prune), partial(_prune_and_default, pairs))
            found += await self.converted(pruned, target)
        return found

    async def converted(
        self, objects: "Sequence[custom.CustomObject]", target: CustomVersion
    ) -> "Sequence[custom.CustomObject]":
        """Converts at most one batch of objects to the version `target`, and prunes them.

        Raises: InternalError.
        """
        others = [obj for obj in objects if obj.apiVersion != target.api_version]
        if not others:
            return objects
        has_webhook = bool(target.definition.webhook)
        copies = await self.by_webhook(others, target) if has_webhook else [*map(copy_of, others)]
        to_prune = [(target, obj) for obj in copies if obj.schemaHash != target.schema_hash]
        # As in Kubernetes, `finish_conversion` prunes an object, but sets no defaults.
        finished = iter(
            await run_in_thread_if_long(
                _needs_thread(to_prune), lambda: [*map(target.finish_conversion, copies)]
            )
        )
        return [obj if obj.apiVersion == target.api_version else next(finished) for obj in objects]

    async def by_webhook(
        self, objects: "Sequence[custom.CustomObject]", target: CustomVersion
    ) -> "list[custom.CustomObject]":
        """Calls the conversion webhook to convert objects to the version `target`. Raises: InternalError."""
        webhook = target.definition.webhook
        review = ConversionReview(
            webhook.conversionReviewVersions, self._new_uid(), objects, target.api_version
        )
        try:
            body = await run_in_thread_if_long(
                sum(obj.ByteSize() for obj in objects) > OFFLOAD_THRESHOLD_BYTES, review.request
            )
            with AUTHOR.get().waiting(), waiting_for_webhook():
                response_body = await self._remote.post(
                    webhook.clientConfig, body, seconds=WEBHOOK_SECONDS, limit=2 * len(body) + _GROWTH_BYTES
                )
            return await run_in_thread_if_long(
                len(response_body) > OFFLOAD_THRESHOLD_BYTES, partial(review.converted, response_body)
            )
        except RemoteError as error:
            why = f"failed: {error}. {_advice(target, error.why)}"
        except ConversionError as error:
            why = str(error)
        raise InternalError(f"conversion webhook for {objects[0].apiVersion}, Kind={target.kind} {why}")


def batches(items: Sequence[T], size_of: Callable[[T], int]) -> Iterator[Sequence[T]]:
    """Splits a list into batches, each small enough for one webhook call or one event loop iteration."""
    first = size = 0
    for end, item in enumerate(items, 1):
        size += size_of(item)
        if size >= BATCH_BYTES or end - first == BATCH_OBJECTS or end == len(items):
            yield items[first:end]
            first = end
            size = 0


def _needs_thread(pairs: "Sequence[tuple[CustomVersion, custom.CustomObject]]") -> bool:
    """Returns whether pruning these objects is slow enough to need a thread.

    Each object is paired with the version by which it is pruned, which need not be the target version.
    """
    size = sum(obj.ByteSize() for _, obj in pairs)
    return size > OFFLOAD_THRESHOLD_BYTES or any(version.is_slow_to_load for version, _ in pairs)


def _prune_and_default(
    pairs: "Sequence[tuple[CustomVersion, custom.CustomObject]]",
) -> "list[custom.CustomObject]":
    """Prunes and defaults each object by the schema of the version that it is paired with."""
    results = []
    for version, obj in pairs:
        relabeled = obj if obj.apiVersion == version.api_version else version.set_type_fields(copy_of(obj))
        pruned_and_defaulted = version.read(relabeled)
        results.append(pruned_and_defaulted)
    return results


def _stored_version(obj: "custom.CustomObject", target: CustomVersion) -> CustomVersion:
    """Returns the version in which an object is stored.

    If the CRD no longer has that version, this returns `target`, or raises InternalError if the CRD has a
    conversion webhook.
    """
    definition = target.definition
    stored_version: CustomVersion | None = definition.versions.get(obj.apiVersion)
    # If a deleted object's last state is no longer in the store's history, its DELETED watch event carries a
    # stub with only the name and the namespace. A stub has the placeholder apiVersion "GROUP/", which is that
    # of `target.stored`, the kind without a version.
    stub_api_version = target.stored.api_version
    if stored_version is None and definition.webhook and obj.apiVersion != stub_api_version:
        raise InternalError(
            f"request to convert CR from an invalid group/version: {obj.apiVersion}. {target.resource} "
            f'"{obj.metadata.name}" is stored in that version: add it again with `orchestra edit crd '
            f"{definition.name}`"
        )
    return stored_version or target


def _advice(target: CustomVersion, why: FailureCause) -> str:
    """Returns a sentence for the user on what is wrong with the webhook's server, and how to fix it."""
    client = target.definition.webhook.clientConfig
    name = target.definition.name
    cause = advice.describe_cause(client, why)
    return (
        f'It is the webhook of the CustomResourceDefinition "{name}", and {cause}: '
        f"{advice.conversion_remedy(name, client, why)}"
    )
