"""The types of write requests (create, update, delete, ...), and the steps that differ between them.

The write chain calls their methods in this order, with admission in between: `set_defaults`, `prepare`,
`violations`, `warnings`, `storage_error`, `commit`.

Source: the generic registry of Kubernetes' API server (k8s.io/apiserver/pkg/registry).
"""

from collections.abc import Awaitable
from dataclasses import dataclass

from orchestra.apiserver.admission.contract import CREATE, DELETE, UPDATE, Request
from orchestra.apiserver.writes.commit import Committer, WriteConflict, Written
from orchestra.base.errors import ApiError, InternalError, Invalid, Violation, invalid
from orchestra.objects.generic import lifecycle, requests
from orchestra.objects.generic.defaults import set_defaults
from orchestra.objects.generic.deletion import is_ready_for_removal, plan_delete
from orchestra.objects.generic.validation import (
    status_warnings_of,
    validate_as_sent,
    validate_create,
    validate_status_update,
    validate_update,
    warnings_of,
)
from orchestra.objects.kinds import ObjectT_co
from orchestra.objects.ownership import packing, recording
from orchestra.objects.strategies.strategy import strategy_of
from orchestra.objects.validation.causes import as_in_kubernetes
from orchestra.store.mvcc.model import KeyValue


class WriteRequest(Request[ObjectT_co]):
    """An admission request, extended with methods for the steps of its write. Subclasses override them."""

    __slots__ = ()

    @property
    def changes_nothing(self) -> bool:
        """Whether this is an update that changes nothing."""
        return self.operation is UPDATE and bool(self.obj == self.old)

    def set_defaults(self) -> None:
        """Sets the default values of the fields that the writer has omitted."""

    def prepare(self, now_ns: int) -> bool:
        """Turns `obj` into the object to store, and sets `removes`. Returns False if nothing changes."""
        return True

    def violations(self) -> list[Violation]:
        """Returns the validation errors of the prepared object."""
        return []

    def warnings(self) -> list[Violation]:
        """Returns warnings about fields that are valid, but may not work as the writer expects."""
        return []

    def storage_error(self) -> ApiError | None:
        """Returns the error that Kubernetes' storage layer would raise after admission, if any."""
        return None

    def commit(self, committer: Committer, kv: KeyValue | None) -> Awaitable[Written | WriteConflict]:
        """Stores the admitted object over the stored entry `kv`, which is None for a create."""
        return committer.commit(self, kv)

    def invalid(self, violations: list[Violation]) -> Invalid:
        """Returns the error that refuses this write, in the wording that its client expects."""
        if self.write_options.kubernetes_wording:
            # The violations of a custom kind's schema already have that wording.
            prefix = "" if self.kind.is_built_in else "metadata"
            worded = (as_in_kubernetes(each) if each.path.startswith(prefix) else each for each in violations)
            # For some kinds, Kubernetes reports other field paths than the API's: those of its internal type.
            path_of = strategy_of(self.kind).kubernetes_path_translator(self.obj)
            violations = list(dict.fromkeys(each._replace(path=path_of(each.path)) for each in worded))
        return invalid(self.kind.kind, self.name, violations)

    def _drop_misplaced_namespace(self) -> None:
        """Clears the namespace of a cluster-scoped object, as Kubernetes does. Helm charts often set one."""
        if not self.kind.namespaced:
            self.obj.metadata.ClearField("namespace")

    def _check_and_default(self) -> None:
        """Runs the checks that need the object as the user wrote it, and then sets its defaults."""
        self._drop_misplaced_namespace()
        # A stored template gets fewer defaults than its copy, so it may have an explicit "".
        if not self.subresource and self.write_options.made_from is None:
            violations = validate_as_sent(self.obj, self.old)
            if violations:
                raise self.invalid(violations)
        set_defaults(self.obj)
        self._drop_repeated_owners()

    def _drop_repeated_owners(self) -> None:
        """Removes duplicate ownerReferences with a warning, as Kubernetes does."""
        if warning := requests.drop_repeated_owners(self.obj.metadata):
            self.write_options.warn(warning)

    def _view_violations(self) -> list[Violation]:
        """Returns the violations that apply only in the request's API version, such as events.k8s.io/v1."""
        resource = self.write_options.resource
        # A resource's own `view` converts its objects to and from the stored version, and validates them.
        converter = None if resource is None else resource.view
        return [] if converter is None else converter.violations(self.obj, self.old)


@dataclass(slots=True)
class CreateWrite(WriteRequest[ObjectT_co]):
    """Stores a new object. `name_suffix` is the random text that is appended to a generateName."""

    operation = CREATE

    uid: str = ""
    name_suffix: str = ""
    # Whether the request's object had a resourceVersion after mutating admission. `prepare` sets this.
    has_resource_version: bool = False

    def set_defaults(self) -> None:
        metadata = self.obj.metadata
        if self.kind.namespaced and not metadata.namespace:
            metadata.namespace = lifecycle.NAMESPACE_DEFAULT
        self._check_and_default()

    def prepare(self, now_ns: int) -> bool:
        self.has_resource_version = self.obj.metadata.resourceVersion not in ("", "0")
        self.obj = lifecycle.prepare_create(
            self.obj, now_ns=now_ns, uid=self.uid, name_suffix=self.name_suffix
        )
        recording.attach_pack(self.obj, old=None, pack=self.packed_managed_fields or b"")
        return True

    def violations(self) -> list[Violation]:
        return validate_create(self.obj) + self._view_violations()

    def warnings(self) -> list[Violation]:
        return warnings_of(self.obj)

    def storage_error(self) -> ApiError | None:
        if self.has_resource_version and self.write_options.manager and not self.dry_run:
            # Kubernetes also responds with a status 500 here.
            return InternalError("resourceVersion should not be set on objects to be created")
        return None


class UpdateWrite(WriteRequest[ObjectT_co]):
    """Replaces an object or its subresource. Removing a terminating object's last finalizer deletes it."""

    __slots__ = ()
    operation = UPDATE
    old: ObjectT_co

    @property
    def _strategy_subresource(self) -> str:
        """The subresource for the kind's validation and preparation. They treat `scale` as a plain update."""
        return "" if self.subresource == "scale" else self.subresource

    def set_defaults(self) -> None:
        # The status of one of Orchestra's controllers needs no defaults, and is the most frequent write.
        if self.subresource != "status" or self.write_options.manager:
            self._check_and_default()

    def prepare(self, now_ns: int) -> bool:
        wanted = self.obj
        old = self.old
        subresource = self._strategy_subresource
        requests.check_update(wanted, old, subresource)
        self.obj = lifecycle.prepare_update(wanted, old, subresource=subresource, now_ns=now_ns)
        if subresource and self.write_options.subresource_writes_metadata:
            requests.write_metadata(self.obj, wanted.metadata, subresource)
        recording.attach_pack(self.obj, old, self.packed_managed_fields or b"")
        self.removes = is_ready_for_removal(self.obj)
        return bool(self.obj != old)

    def violations(self) -> list[Violation]:
        new = self.obj
        old = self.old
        if self.subresource != "status":
            return validate_update(new, old, self._strategy_subresource) + self._view_violations()
        return validate_status_update(new, old) + requests.metadata_violations(new, old)

    def warnings(self) -> list[Violation]:
        if self.subresource == "status":
            return status_warnings_of(self.obj)
        # A write of `scale` gets the warnings of a plain update, as in Kubernetes.
        return [] if self._strategy_subresource else warnings_of(self.obj, self.old)


class PhaseChangeWrite(UpdateWrite[ObjectT_co]):
    """A faster `UpdateWrite` for an update of a pod's status that changes the pod's phase.

    `obj` is a copy of `old` with the new status. So it need not be compared with `old`, or copied again.
    """

    __slots__ = ()

    def prepare(self, now_ns: int) -> bool:
        # An admission plugin or a webhook may have changed more than the status.
        if self.is_mutated:
            return super().prepare(now_ns)
        strategy_of(self.kind).prepare_status_update(self.obj, self.old)
        if self.packed_managed_fields != packing.pack_of(self.old.metadata):
            recording.attach_pack(self.obj, self.old, self.packed_managed_fields or b"")
        self.removes = is_ready_for_removal(self.obj)
        return True


class BindWrite(WriteRequest[ObjectT_co]):
    """Places a pod on a node: `obj` is the pod as `lifecycle.prepare_binding` returns it."""

    __slots__ = ()
    operation = UPDATE
    old: ObjectT_co

    def violations(self) -> list[Violation]:
        return requests.metadata_violations(self.obj, self.old)


class AllocateWrite(WriteRequest[ObjectT_co]):
    """Stores a value that the control plane has allocated to an object, such as a Node's pod CIDR.

    The request's `reservations.acquired` has a store entry for each allocated value. They are committed with
    the object, so that no other object can get the same value. This write skips validation, because it sets
    fields that users may not change.
    """

    __slots__ = ()
    operation = UPDATE
    old: ObjectT_co

    def prepare(self, now_ns: int) -> bool:
        return bool(self.reservations.acquired) or self.obj != self.old


class DeleteWrite(WriteRequest[ObjectT_co]):
    """Removes an object, or marks it as terminating if it has a grace period or finalizers."""

    __slots__ = ()
    operation = DELETE
    old: ObjectT_co

    def prepare(self, now_ns: int) -> bool:
        options = requests.delete_options(self.old, self.delete_options, self.write_options.warn)
        plan = plan_delete(self.obj, options, now_ns)
        self.removes = plan.remove
        self.obj = plan.updated or self.obj
        return plan.remove or self.obj != self.old
