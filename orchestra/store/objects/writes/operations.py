"""The sorts of write, and what each does at the chain's own steps.

Source: the generic registry of Kubernetes' API server (k8s.io/apiserver/pkg/registry).
"""

from collections.abc import Awaitable

from orchestra.base.errors import ApiError, InternalError, Violation, invalid
from orchestra.base.records import dataclass
from orchestra.objects.generic import lifecycle, strict
from orchestra.objects.generic.defaults import set_defaults
from orchestra.objects.generic.validation import (
    status_warnings_of,
    validate_create,
    validate_status_update,
    validate_update,
    validate_written,
    warnings_of,
)
from orchestra.objects.kinds import ObjectT_co
from orchestra.objects.ownership import packing, recording
from orchestra.objects.strategies.strategy import strategy_of
from orchestra.objects.validation.causes import as_in_kubernetes
from orchestra.store.mvcc.model import KeyValue
from orchestra.store.objects.admission.contract import CREATE, DELETE, UPDATE, Request
from orchestra.store.objects.writes.commit import Committer, WriteConflict, Written


class Write(Request[ObjectT_co]):
    """A request, with the steps that need no other object."""

    __slots__ = ()

    @property
    def is_idle(self) -> bool:
        """Whether it is an update to what is stored. Orchestra's own ones are not worth a webhook's call."""
        return self.operation is UPDATE and bool(self.obj == self.old)

    def set_defaults(self) -> None:
        """Fills in what the writer has left out."""

    def prepare(self, now_ns: int) -> bool:
        """Makes `obj` what is to be stored, and sets `removes`. Returns False if nothing changes."""
        return True

    def violations(self) -> list[Violation]:
        """What is wrong with the prepared object."""
        return []

    def warnings(self) -> list[Violation]:
        """What is valid, and does not work as the writer may expect."""
        return []

    def storage_error(self) -> ApiError | None:
        """The error that Kubernetes' storage gives for the write, after all of admission."""
        return None

    def commit(self, committer: Committer, kv: KeyValue | None) -> Awaitable[Written | WriteConflict]:
        """Stores the admitted object in the place of `kv`."""
        return committer.commit(self, kv)

    def _drop_misplaced_namespace(self) -> None:
        """Charts often give every object a namespace, and Kubernetes drops it where the kind has none."""
        if not self.kind.namespaced:
            self.obj.metadata.ClearField("namespace")

    def _default_whole(self) -> None:
        self._drop_misplaced_namespace()
        for each in () if self.subresource else validate_written(self.obj, self.old):
            if self.how.strict:
                raise invalid(self.kind.kind, self.name, [as_in_kubernetes(each)])
            self.how.warn(str(each))
        set_defaults(self.obj)
        if self.how.strict and (warning := strict.drop_repeated_owners(self.obj.metadata)):
            self.how.warn(warning)

    def _view_violations(self) -> list[Violation]:
        form = self.how.view
        return [] if form is None or form.view is None else form.view.violations(self.obj, self.old)


@dataclass(slots=True)
class Create(Write[ObjectT_co]):
    """Stores a new object. `name_suffix` completes a generateName."""

    operation = CREATE

    uid: str = ""
    name_suffix: str = ""
    # Whether the object has come with a resourceVersion, and no webhook has removed it.
    has_version: bool = False

    def set_defaults(self) -> None:
        metadata = self.obj.metadata
        if self.kind.namespaced and not metadata.namespace:
            metadata.namespace = lifecycle.NAMESPACE_DEFAULT
        self._default_whole()

    def prepare(self, now_ns: int) -> bool:
        self.has_version = self.obj.metadata.resourceVersion not in ("", "0")
        self.obj = lifecycle.prepare_create(
            self.obj, now_ns=now_ns, uid=self.uid, name_suffix=self.name_suffix
        )
        recording.settle(self.obj, None, self.managers or b"")
        return True

    def violations(self) -> list[Violation]:
        return validate_create(self.obj) + self._view_violations()

    def warnings(self) -> list[Violation]:
        return warnings_of(self.obj)

    def storage_error(self) -> ApiError | None:
        if self.has_version and self.how.strict and not self.dry_run:
            # Kubernetes answers so too, with the code 500.
            return InternalError("resourceVersion should not be set on objects to be created")
        return None


class Update(Write[ObjectT_co]):
    """Replaces an object or a subresource of it. It removes an object whose last finalizer it takes."""

    __slots__ = ()
    operation = UPDATE
    old: ObjectT_co

    @property
    def _part(self) -> str:
        """The subresource for the strategy, to which a scale is a change of the whole object."""
        return "" if self.subresource == "scale" else self.subresource

    def set_defaults(self) -> None:
        if self.subresource != "status" or self.how.strict:
            self._default_whole()

    def prepare(self, now_ns: int) -> bool:
        wanted = self.obj
        old = self.old
        part = self._part
        if self.how.strict:
            strict.check_update(wanted, old, part)
        self.obj = lifecycle.prepare_update(wanted, old, subresource=part, now_ns=now_ns)
        if part and self.how.strict:
            strict.write_metadata(self.obj, wanted.metadata, part)
        recording.settle(self.obj, old, self.managers or b"")
        self.removes = lifecycle.finalizers_done(self.obj)
        return bool(self.obj != old)

    def violations(self) -> list[Violation]:
        new = self.obj
        old = self.old
        if self.subresource != "status":
            return validate_update(new, old, self._part) + self._view_violations()
        found = validate_status_update(new, old)
        return found + strict.metadata_violations(new, old) if self.how.strict else found

    def warnings(self) -> list[Violation]:
        if self.subresource == "status":
            return status_warnings_of(self.obj)
        # Kubernetes writes a scale as an update of the whole object.
        return [] if self._part else warnings_of(self.obj, self.old)


class NewPhase(Update[ObjectT_co]):
    """Orchestra's update of a pod's status to another phase: `obj` is a copy of `old` with that status.

    That is a change in whatever form the status is, so the pod need not be compared or copied again.
    """

    __slots__ = ()

    def prepare(self, now_ns: int) -> bool:
        if self.is_mutated:
            return super().prepare(now_ns)
        strategy_of(self.kind).prepare_status_update(self.obj, self.old)
        if self.managers != packing.pack_of(self.old.metadata):
            recording.settle(self.obj, self.old, self.managers or b"")
        self.removes = lifecycle.finalizers_done(self.obj)
        return True


class Bind(Write[ObjectT_co]):
    """Places a pod on a node: `obj` is the pod as `lifecycle.prepare_binding` returns it."""

    __slots__ = ()
    operation = UPDATE
    old: ObjectT_co

    def violations(self) -> list[Violation]:
        return strict.metadata_violations(self.obj, self.old)


class Allocate(Write[ObjectT_co]):
    """Stores what a master has allocated to an object, with its claims.

    It is not validated: it sets fields that nobody else may change, also in objects of earlier releases.
    """

    __slots__ = ()
    operation = UPDATE
    old: ObjectT_co

    def prepare(self, now_ns: int) -> bool:
        return bool(self.claims.taken) or self.obj != self.old


class Delete(Write[ObjectT_co]):
    """Removes an object, or marks it until its grace period and its finalizers are over."""

    __slots__ = ()
    operation = DELETE
    old: ObjectT_co

    def prepare(self, now_ns: int) -> bool:
        options = self.options
        if self.how.strict:
            options = strict.delete_options(self.old, options, self.how.warn)
        plan = lifecycle.plan_delete(self.obj, options, now_ns)
        self.removes = plan.remove
        self.obj = plan.updated or self.obj
        return plan.remove or self.obj != self.old
