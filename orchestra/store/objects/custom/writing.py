"""Makes the requests of writes of custom objects: in which version they are, and who manages their fields."""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar, cast

from orchestra.base.errors import InternalError, NotFound
from orchestra.base.offloading import LONG_BYTES
from orchestra.objects.custom import Definition, Version
from orchestra.objects.kinds import Kind
from orchestra.objects.kinds.registry import Registry
from orchestra.objects.ownership import recording
from orchestra.objects.ownership.layouts import Layout
from orchestra.objects.ownership.scopes import CustomForm, Scope
from orchestra.store.objects.admission.contract import run, weight_of
from orchestra.store.objects.custom.conversion import Converter
from orchestra.store.objects.custom.operations import CustomCreate, CustomUpdate
from orchestra.store.objects.options import WriteOptions
from orchestra.store.objects.writes.chain import Managers, check_values
from orchestra.store.objects.writes.operations import Create, Update

if TYPE_CHECKING:
    from orchestra.pb import custom

T = TypeVar("T")


class CustomWriter:
    """The part of one Writer that custom objects need."""

    def __init__(self, kinds: Registry, converter: Converter, managers: Managers) -> None:
        self._kinds = kinds
        self._converter = converter
        self._managers = managers

    def in_version(self, kind: Kind, how: WriteOptions, api_version: str = "") -> WriteOptions:
        """The options with today's form of a version: that of their view, `api_version`, or the stored one.

        Each attempt of a write asks again, since the definition may have changed. Raises: NotFound.
        """
        definition = cast("Definition | None", self._kinds.definition(kind))
        if definition is None:
            raise NotFound("the server could not find the requested resource", kind=kind.resource)
        api_version = api_version if how.view is None else how.view.api_version
        form = definition.versions.get(api_version) if api_version else definition.storage
        if form is None:
            raise NotFound(f'{kind.resource} have no version "{api_version.rpartition("/")[2][:64]}"')
        return how if form is how.view else replace(how, view=form)

    def as_stored(self, kind: Kind, how: WriteOptions, stored: Any) -> WriteOptions:
        """For a write that has no view and converts nothing, the options with the stored object's version."""
        definition = self._kinds.definition(kind)
        if how.view is not None or definition is None:
            return how
        return replace(how, view=definition.versions.get(stored.apiVersion, definition.storage))

    async def create(self, plain: Create[Any]) -> Create[Any]:
        """The request that creates a custom object in the version `plain.how.view`."""
        how = self.in_version(plain.kind, plain.how)
        form = cast("Version", how.view)
        request: CustomCreate = CustomCreate(
            plain.kind,
            plain.obj,
            dry_run=plain.dry_run,
            how=how,
            managers=plain.managers,
            uid=plain.uid,
            name_suffix=plain.name_suffix,
        ).bound(form, self._converter)
        await self._record(request)
        return request

    async def update(
        self,
        kind: Kind[Any],
        stored: Any,
        make: Callable[[Scope, WriteOptions, Any], tuple[Any | None, bytes | None]],
        subresource: str,
        dry_run: bool,
        how: WriteOptions,
        size: int,
    ) -> Update | None:
        """The request that writes over a stored object.

        make: returns the wanted object, or None to leave it, and its managers if it knows them. It gets the
        old object in the version `how.view`, and without a view as it is stored, which needs no webhook.
        size: about how many bytes `make` works on beside the old object.
        Raises: NotFound for a subresource that the version lacks; InternalError if a conversion fails.
        """
        old = stored
        is_unconverted = how.view is None
        how = self.in_version(kind, self.as_stored(kind, how, stored))
        form = cast("Version", how.view)
        name = stored.metadata.name
        if not {"": True, "status": form.has_status, "scale": form.scalable}.get(subresource):
            raise NotFound(
                f'{kind.resource} have no subresource "{subresource}"', kind=kind.resource, name=name
            )
        if not is_unconverted:
            [old] = await self._converter.served([stored], form)
        scope = self._managers.scope(kind, subresource, how)
        if is_unconverted:
            new, managers = make(scope, how, old)
        else:
            is_long = weight_of(old) > LONG_BYTES or size > LONG_BYTES
            new, managers = await self.across_versions(scope, is_long, lambda scope: make(scope, how, old))
        if new is None:
            return None
        request: CustomUpdate = CustomUpdate(
            kind, new, old, subresource, dry_run, how, managers=managers
        ).bound(form, self._converter, stored)
        request.is_unconverted = is_unconverted
        await self._record(request)
        return request

    async def _record(self, request: CustomCreate | CustomUpdate) -> None:
        """Takes the chain's first steps, which may be long, or need the webhook."""
        if request.is_large:
            await request.aside(partial(check_values, request))
        await request.aside(request.set_defaults)
        if request.managers is not None:
            return
        new = request.obj
        old = request.old
        scope = self._managers.scope(request.kind, request.subresource, request.how)
        pack = partial(recording.pack_after, new=new, old=old)
        if old is not None and new.content != old.content and request.form.definition.webhook:
            # Without the webhook, the fields of managers of other versions are compared by their paths alone.
            with suppress(InternalError):
                request.managers = await self.across_versions(scope, request.is_large, pack)
                return
        request.managers = await request.aside(partial(pack, scope))

    async def across_versions(self, scope: Scope, is_long: bool, step: Callable[[Scope], T]) -> T:
        """Runs a pure step whose scope converts objects. Raises: InternalError if a conversion fails.

        The step cannot wait for the webhook. So it stops at each conversion that is not known, and begins
        again when the webhook has answered. Bound: a few conversions for each version that has a manager.
        """
        form = cast("Version", scope.form)
        is_long = is_long or form.is_slow_to_load
        if form.definition.webhook:
            known: dict[tuple[str, bytes], custom.CustomObject] = {}
            forms = {name: _Converting(each, known) for name, each in form.definition.versions.items()}
            scope = scope._replace(form=forms[form.api_version], form_of=forms.get)
        while True:
            try:
                return await run(is_long, partial(step, scope))
            except _Unconverted as missing:
                key, wanted, source = missing.args
                [known[key]] = await self._converter.by_webhook([source], wanted)


class _Unconverted(Exception):
    """A step needs a conversion. Its arguments are the conversion's key, the version and the object."""


class _Converting(CustomForm):
    """A version whose `from_stored` converts, as far as the conversions are known."""

    def __init__(self, form: Version, known: "dict[tuple[str, bytes], custom.CustomObject]") -> None:
        self._form = form
        self._known = known
        self.api_version = form.api_version
        self.kind = form.kind
        self.message = form.message
        self.replicas_path = form.replicas_path

    @property
    def has_status(self) -> bool:
        return self._form.has_status

    @property
    def layout(self) -> Layout:
        return self._form.layout

    def replicas(self, obj: Any) -> int:
        return self._form.replicas(obj)

    def from_stored(self, obj: Any) -> Any:
        if obj.apiVersion == self.api_version:
            return obj
        key = self.api_version, obj.SerializeToString(deterministic=True)
        if key not in self._known:
            raise _Unconverted(key, self._form, obj)
        return self._known[key]

    def to_stored(self, obj: Any) -> Any:
        return self._form.adopt(obj)
