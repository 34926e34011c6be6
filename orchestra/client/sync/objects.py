"""The methods of `SyncClient` whose result has the type of their kind or object.

They are written out, because `blocking` loses the default of a type variable: mypy would infer Never instead
of Any for a kind that is given by its name.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from orchestra.client.client import Client
from orchestra.client.sync.streams import SyncWatch
from orchestra.client.sync.wrapping import Wrapper
from orchestra.client.types import ObjectList, Outcome, PatchType, Propagation
from orchestra.objects.kinds import ApiObject, Kind, ObjectOrAnyT


class SyncObjectCalls(Wrapper[Client]):
    """A base class of SyncClient. The methods of `Client` with the same names document the arguments."""

    def get(
        self,
        kind: Kind[ObjectOrAnyT] | str,
        namespace: str,
        name: str,
        *,
        subresource: str = "",
        timeout: float | None = None,
    ) -> ObjectOrAnyT:
        """Returns one object; namespace is "" for cluster-scoped kinds. Raises: NotFound."""
        return self._run(
            lambda client: client.get(kind, namespace, name, subresource=subresource, timeout=timeout)
        )

    def list(
        self,
        kind: Kind[ObjectOrAnyT] | str,
        namespace: str = "",
        *,
        labels: str = "",
        fields: str = "",
        limit: int = 0,
        continue_: str = "",
        timeout: float | None = None,
    ) -> ObjectList[ObjectOrAnyT]:
        """Returns the objects of a kind at one revision. Namespace "" means all namespaces."""
        return self._run(
            lambda client: client.list(
                kind,
                namespace,
                labels=labels,
                fields=fields,
                limit=limit,
                continue_=continue_,
                timeout=timeout,
            )
        )

    def watch(
        self,
        kind: Kind[ObjectOrAnyT] | str,
        namespace: str = "",
        *,
        labels: str = "",
        fields: str = "",
        revision: int | None = None,
        bookmarks: bool = False,
    ) -> SyncWatch[ObjectOrAnyT]:
        """Yields every change: `for event in client.watch("pods", "default")`."""
        return SyncWatch(
            self._wrapped().watch(
                kind, namespace, labels=labels, fields=fields, revision=revision, bookmarks=bookmarks
            )
        )

    def patch(
        self,
        kind: Kind[ObjectOrAnyT] | str,
        namespace: str,
        name: str,
        patch: Mapping[str, Any] | Sequence[Any] | bytes,
        type: PatchType = "strategic",
        *,
        subresource: str = "",
        dry_run: bool = False,
        timeout: float | None = None,
    ) -> ObjectOrAnyT:
        """Changes parts of an object. Raises: NotFound, BadRequest, Invalid."""
        return self._run(
            lambda client: client.patch(
                kind, namespace, name, patch, type, subresource=subresource, dry_run=dry_run, timeout=timeout
            )
        )

    def delete(
        self,
        kind: Kind[ObjectOrAnyT] | str,
        namespace: str,
        name: str,
        *,
        propagation: Propagation = "Background",
        grace_seconds: int | None = None,
        uid: str | None = None,
        dry_run: bool = False,
        timeout: float | None = None,
    ) -> tuple[ObjectOrAnyT, bool]:
        """Deletes an object. Returns it, and whether it is gone already. Raises: NotFound."""
        return self._run(
            lambda client: client.delete(
                kind,
                namespace,
                name,
                propagation=propagation,
                grace_seconds=grace_seconds,
                uid=uid,
                dry_run=dry_run,
                timeout=timeout,
            )
        )

    def create(
        self,
        obj: ObjectOrAnyT | Mapping[str, Any],
        *,
        dry_run: bool = False,
        planned: Sequence[ApiObject | Mapping[str, Any]] = (),
        timeout: float | None = None,
    ) -> ObjectOrAnyT:
        """Creates an object and returns it with its defaults. Raises: AlreadyExists, Invalid."""
        return self._run(lambda client: client.create(obj, dry_run=dry_run, planned=planned, timeout=timeout))

    def update(
        self,
        obj: ObjectOrAnyT | Mapping[str, Any],
        *,
        subresource: str = "",
        dry_run: bool = False,
        timeout: float | None = None,
    ) -> ObjectOrAnyT:
        """Replaces an object, or only its `subresource`. Raises: Conflict, NotFound, Invalid."""
        return self._run(
            lambda client: client.update(obj, subresource=subresource, dry_run=dry_run, timeout=timeout)
        )

    def apply(
        self,
        obj: ObjectOrAnyT | Mapping[str, Any],
        *,
        dry_run: bool = False,
        planned: Sequence[ApiObject | Mapping[str, Any]] = (),
        manifest: Mapping[str, Any] | None = None,
        timeout: float | None = None,
    ) -> tuple[ObjectOrAnyT, Outcome]:
        """Creates an object, or merges it into the existing one, as `kubectl apply` does. Raises: Invalid."""
        return self._run(
            lambda client: client.apply(
                obj, dry_run=dry_run, planned=planned, manifest=manifest, timeout=timeout
            )
        )

    def server_apply(
        self,
        manifest: Mapping[str, Any] | ObjectOrAnyT,
        *,
        force: bool = False,
        subresource: str = "",
        field_manager: str = "",
        dry_run: bool = False,
        planned: Sequence[ApiObject | Mapping[str, Any]] = (),
        timeout: float | None = None,
    ) -> ObjectOrAnyT:
        """Creates or changes an object, as `kubectl apply --server-side` does. Raises: Conflict, Invalid."""
        return self._run(
            lambda client: client.server_apply(
                manifest,
                force=force,
                subresource=subresource,
                field_manager=field_manager,
                dry_run=dry_run,
                planned=planned,
                timeout=timeout,
            )
        )
