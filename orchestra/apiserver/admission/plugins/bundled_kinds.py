"""Keeps a new CustomResourceDefinition (CRD) from damaging the existing objects of a bundled kind.

The masters serve the Gateway API and VolumeSnapshots from definitions that come with Orchestra, until a user
creates a CRD of the same name. Some Helm charts contain such CRDs, often of an older release. On Kubernetes,
Helm would skip them because the CRDs exist. Here it creates them, so this admission plugin checks that they
fit the stored objects.
"""

from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from typing import TYPE_CHECKING, Final

from orchestra.apiserver.admission.contract import Plugin, Request, run_in_thread_if_long
from orchestra.apiserver.encoding import ObjectDecoder
from orchestra.apiserver.guarded_store import GuardedStore
from orchestra.objects.codec.content import content_of
from orchestra.objects.kinds import CUSTOM_RESOURCE_DEFINITION, Kind
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import KeyValue, Range

if TYPE_CHECKING:
    from orchestra.objects.custom import CustomDefinition
    from orchestra.pb import apiextensions

# How many objects are read and checked at a time.
_PAGE_SIZE: Final = 200


class BundledKindTakeover(Plugin["apiextensions.CustomResourceDefinition"]):
    """Refuses a CRD that changes the kind or scope of existing objects, or lacks one of their fields.

    A lost field can be a protection, such as a Gateway's validation of client certificates.
    bundled_kind: returns the kind that a CRD of this name would take over, or None.
    """

    kinds = (CUSTOM_RESOURCE_DEFINITION,)

    def __init__(self, store: GuardedStore, bundled_kind: Callable[[str], Awaitable[Kind | None]]) -> None:
        self._store = store
        self._bundled_kind = bundled_kind

    async def admit(self, request: "Request[apiextensions.CustomResourceDefinition]") -> None:
        kind = await self._bundled_kind(request.name)
        if kind is None:
            return
        from orchestra.objects.custom import CustomDefinition

        start = kind.prefix.encode()
        end = prefix_end(start)
        definition = await run_in_thread_if_long(request.is_large, partial(CustomDefinition, request.obj))
        while stored := (await self._store.range(Range(start, end, limit=_PAGE_SIZE))).kvs:
            check = partial(_first_problem, kind, definition, stored)
            if problem := await run_in_thread_if_long(is_long=True, step=check):
                raise request.forbidden(
                    f"it would replace the built-in definition of {kind.kind}, but {problem}. Install a "
                    "newer release of this definition, or leave it out (helm install --skip-crds)"
                )
            start = stored[-1].key + b"\0"


def _first_problem(kind: Kind, definition: "CustomDefinition", stored: Iterable[KeyValue]) -> str:
    """Describes the first object that does not fit the new definition, or returns ""."""
    if definition.kind is not kind:
        return "it has another kind or scope than the existing objects"
    decoder = ObjectDecoder()
    for kv in stored:
        obj = decoder.decode(kind, kv)
        name = f"{obj.metadata.namespace}/{obj.metadata.name}".removeprefix("/")
        # An object whose version the definition lacks is read as if it had another version.
        version = definition.versions.get(obj.apiVersion, definition.storage)
        fields = content_of(obj)
        # The status is left out, because its controller writes it again.
        fields.pop("status", None)
        if unknown := version.schema.prune(fields):
            return f'it lacks the field {unknown[0].field}, which "{name}" uses'
    return ""
