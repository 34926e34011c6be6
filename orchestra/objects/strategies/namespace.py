"""The strategy for Namespace."""

import re
from collections.abc import Sequence

from orchestra.objects.copying import copy_field
from orchestra.objects.defaults import set_if_empty
from orchestra.objects.kinds import ApiObject
from orchestra.objects.pods.admission.pod_security import LABEL_PREFIX, LEVELS, MODES
from orchestra.objects.printers.ages import age
from orchestra.objects.printers.description import Description, timestamp_text
from orchestra.objects.strategies.strategy import CLIENT_METADATA_FIELDS, Strategy, Subresource
from orchestra.objects.validation.metadata import validate_finalizers
from orchestra.objects.validation.violations import INVALID, FieldErrors
from orchestra.pb import core

# This finalizer stays in spec.finalizers until the namespace controller has deleted all objects in the
# namespace.
FINALIZER = "kubernetes"
NAME_LABEL = "kubernetes.io/metadata.name"
DOCS = {
    "Namespace": {
        "": "A scope for names: objects in different namespaces can have the same name. Deleting a "
        "namespace deletes everything in it.",
    },
    "NamespaceStatus": {
        "": "The state of the namespace.",
        "conditions": "What blocks the deletion.",
        "phase": "Active, or Terminating while its content is deleted.",
    },
}
_PHASES = ("Active", "Terminating")


class Finalize(Subresource[core.Namespace]):
    """The subresource `finalize`, which updates spec.finalizers."""

    # As in Kubernetes, a REST write of this subresource also updates the metadata.
    writable_metadata = CLIENT_METADATA_FIELDS
    # A Namespace has no metadata.generation, so a change of its spec must not increment that.
    changes_generation = False

    def copy(self, target: core.Namespace, source: core.Namespace) -> None:
        del target.spec.finalizers[:]
        target.spec.finalizers.extend(source.spec.finalizers)


SUBRESOURCES = {"finalize": Finalize()}


class NamespaceStrategy(Strategy[core.Namespace]):
    """The phase depends only on whether the namespace is being deleted.

    `prepare_status_update` overwrites the client's value before it is validated. Only the subresource
    `finalize` changes the spec.
    """

    name_syntax = "dns_label"
    subresources = SUBRESOURCES
    has_generation = False
    columns = ("NAME", "STATUS", "AGE")
    describes_events = "if any"
    docs = DOCS

    def set_defaults(self, obj: core.Namespace) -> None:
        if obj.metadata.name:
            obj.metadata.labels[NAME_LABEL] = obj.metadata.name
        set_if_empty(obj.status, "phase", "Active")

    def prepare_create(self, obj: core.Namespace, now_ns: int) -> None:
        obj.status.phase = "Active"
        obj.metadata.labels[NAME_LABEL] = obj.metadata.name
        if FINALIZER not in obj.spec.finalizers:
            obj.spec.finalizers.append(FINALIZER)

    def prepare_update(self, new: core.Namespace, old: core.Namespace, now_ns: int) -> None:
        new.metadata.labels[NAME_LABEL] = new.metadata.name
        copy_field("spec", target=new, source=old)

    def prepare_status_update(self, new: core.Namespace, old: core.Namespace) -> None:
        new.status.phase = "Terminating" if old.metadata.HasField("deletionTimestamp") else "Active"

    def prepare_delete(self, obj: core.Namespace) -> None:
        obj.status.phase = "Terminating"

    def is_removal_blocked(self, obj: core.Namespace) -> bool:
        """Whether a deleted namespace must stay in the store, although `metadata` may have no finalizers."""
        return bool(obj.spec.finalizers)

    def validate(self, errors: FieldErrors, obj: core.Namespace) -> None:
        validate_finalizers(errors, list(obj.spec.finalizers), "spec.finalizers")
        # Check the labels of Pod Security admission: a level and a version for each of enforce, audit and
        # warn.
        for key in (LABEL_PREFIX + mode for mode in MODES):
            if key in obj.metadata.labels:
                errors.with_kubernetes_reason(INVALID).one_of(
                    f"metadata.labels[{key}]", obj.metadata.labels[key], LEVELS, optional=False
                )
            version = obj.metadata.labels.get(f"{key}-version", "latest")
            if not re.fullmatch(r"latest|v1\.(0|[1-9][0-9]*)", version):
                errors.invalid(f"metadata.labels[{key}-version]", version, 'must be "latest" or "v1.x"')

    def validate_status_update(self, errors: FieldErrors, new: core.Namespace, old: core.Namespace) -> None:
        is_deleted = new.metadata.HasField("deletionTimestamp")
        phase = new.status.phase
        is_known_phase = errors.one_of("status.phase", phase, _PHASES)
        if not is_known_phase:
            return
        if is_deleted and phase == "Active":
            errors.invalid(
                "status.phase", phase, "may only be 'Terminating' if `deletionTimestamp` is not empty"
            )
        elif not is_deleted and phase == "Terminating":
            errors.invalid("status.phase", phase, "may only be 'Active' if `deletionTimestamp` is empty")

    def table_row(self, obj: core.Namespace, now_ns: int) -> list[str]:
        return [obj.metadata.name, obj.status.phase, age(obj.metadata, now_ns)]

    def describe(self, out: Description, obj: core.Namespace, related: Sequence[ApiObject]) -> None:
        out.metadata(obj.metadata)
        out.field("Status", obj.status.phase)
        if obj.status.conditions:
            out.line("Conditions:")
            out.table(
                ("Type", "Status", "LastTransitionTime", "Reason", "Message"),
                (
                    (
                        each.type,
                        each.status,
                        timestamp_text(each.lastTransitionTime),
                        each.reason,
                        each.message,
                    )
                    for each in obj.status.conditions
                ),
            )


STRATEGY = NamespaceStrategy()
