"""What the API does with the objects of a kind.

Each kind's module derives a class from `Strategy` and overrides what is special about the kind. The methods
correspond to Kubernetes' registry strategies, printers and describers.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, ClassVar, Generic, Literal, NamedTuple, TypeVar, cast

from orchestra.objects.kinds import Kind, ObjectT
from orchestra.objects.printers.ages import age

if TYPE_CHECKING:
    from orchestra.base.errors import Violation
    from orchestra.objects.kinds.families import WorkloadObject
    from orchestra.objects.printers.description import Description
    from orchestra.objects.validation.violations import FieldErrors
    from orchestra.pb import core, meta


# The metadata that writers set themselves.
WRITERS_METADATA = ("labels", "annotations", "finalizers", "ownerReferences")


class Related(NamedTuple):
    """A list request for the objects that a description also needs."""

    kind: Kind
    namespace: str = ""
    labels: str = ""
    fields: str = ""


class Subresource(Generic[ObjectT]):
    """A part of the spec that is written on its own. Writers send the whole object; the rest is ignored."""

    # Whether a change of the spec through the subresource raises metadata.generation.
    changes_generation = True
    # The metadata that a strict write of the subresource also changes.
    metadata: tuple[str, ...] = ()

    def copy(self, target: ObjectT, source: ObjectT) -> None:
        """Copies the part from the written object to a copy of the stored one."""
        raise NotImplementedError

    def validate(self, errors: "FieldErrors", new: ObjectT, old: ObjectT) -> None:
        """Checks a write of the subresource."""


class Strategy(Generic[ObjectT]):
    """The rules, table, description and documentation of one kind.

    Methods that prepare or default an object change it in place.
    """

    # The syntax of metadata.name: a check in orchestra.objects.names.
    name_syntax: Literal["dns_subdomain", "dns_label", "dns_1035_label", "path_segment"] = "dns_subdomain"
    # Whether a create keeps the status that the object comes with. Otherwise the status starts empty.
    keeps_status = False
    # Whether changes of the content raise metadata.generation. None: if the kind has a spec.
    has_generation: bool | None = None
    # Parts of the spec that are written on their own, by name.
    subresources: ClassVar[Mapping[str, Subresource[Any]]] = {}
    # Whether the store drops an object after a while.
    expires = False

    # The following hold for strict writes. The metadata that a write of the status also changes:
    status_metadata: tuple[str, ...] = WRITERS_METADATA
    # The most values that an object or a patch may have. A step of a write takes some microseconds for each.
    values_max = 25_000
    # Whether an update of a missing object creates it, and whether an update must name a resourceVersion.
    update_creates = False
    update_needs_version = False
    # Whether a delete that names no propagation policy leaves the object's dependents.
    orphans_by_default = False

    # Where the object's name ends up, if a name that is no DNS label deserves a warning.
    name_is_used_in = ""
    # For a kind that nothing acts on: the warning that each write of an object gets.
    unheeded = ""

    # Columns of `get`, and those that `-o wide` adds.
    columns: tuple[str, ...] = ("NAME", "AGE")
    wide_columns: tuple[str, ...] = ()
    # Whether a description ends with the object's events: always, only if there are any, or never.
    describes_events: Literal["always", "if any", "never"] = "always"
    # What `explain` says of the kind's messages and their fields; of a message itself under "".
    docs: ClassVar[Mapping[str, Mapping[str, str]]] = {}

    def set_defaults(self, obj: ObjectT) -> None:
        """Fills in fields that a manifest leaves out. Doing so twice changes nothing."""

    def prepare_create(self, obj: ObjectT, now_ns: int) -> None:
        """Sets what only the server may set on a new object. Its status is empty."""

    def prepare_update(self, new: ObjectT, old: ObjectT, now_ns: int) -> None:
        """Carries over from `old` what an update may not change or need not repeat."""

    def is_new_generation(self, new: ObjectT, old: ObjectT) -> bool:
        """Whether an update that changes only metadata raises metadata.generation all the same."""
        return False

    def prepare_status_update(self, new: ObjectT, old: ObjectT) -> None:
        """Corrects the parts of a written status that its writer does not decide."""

    def stamp_subresource_update(self, new: ObjectT, old: ObjectT, now_ns: int) -> None:
        """Fills in the times that a write of the status or of another subresource has left out."""

    def prepare_delete(self, obj: ObjectT) -> None:
        """Marks an object whose deletion begins, beyond metadata.deletionTimestamp."""

    def grace_seconds(self, obj: ObjectT, options: "meta.DeleteOptions") -> int:
        """How long a deleted object stays so that it can stop."""
        return 0

    def is_held(self, obj: ObjectT) -> bool:
        """Whether something other than metadata.finalizers keeps a deleted object."""
        return False

    def validate_written(self, errors: "FieldErrors", obj: ObjectT, old: ObjectT | None) -> None:
        """Checks for mistakes that `set_defaults` or a `prepare_` method is going to mend.

        Kubernetes refuses them, and so does a strict write. old: the stored object, None at a create.
        """

    def validate(self, errors: "FieldErrors", obj: ObjectT) -> None:
        """Checks the fields of an object, at each create and update."""

    def validate_create(self, errors: "FieldErrors", obj: ObjectT) -> None:
        """Checks what holds for new objects only."""

    def validate_update(self, errors: "FieldErrors", new: ObjectT, old: ObjectT) -> None:
        """Checks that fields which cannot change have not changed."""

    def validate_status_update(self, errors: "FieldErrors", new: ObjectT, old: ObjectT) -> None:
        """Checks a written status."""

    def warnings(self, obj: ObjectT) -> "Iterable[Violation]":
        """Finds settings that are valid and do not work as their author may expect."""
        return ()

    def update_warnings(self, new: ObjectT, old: ObjectT) -> "Iterable[Violation]":
        """The warnings of an update. Those about a pod template are repeated only with a new generation."""
        if self.pod_template(new) is not None and new.metadata.generation == old.metadata.generation:
            return ()
        return self.warnings(new)

    def status_warnings(self, obj: ObjectT) -> "Iterable[Violation]":
        """The warnings of a write of the status."""
        return ()

    def kubernetes_path(self, obj: ObjectT) -> "Callable[[str], str]":
        """Translates the paths of the object's violations, where Kubernetes' depend on the object."""
        return str

    def pod_selector(self, obj: ObjectT) -> str | None:
        """The label selector by which the object selects pods, None for kinds that select none."""
        return None

    def pod_template(self, obj: ObjectT) -> "core.PodTemplateSpec | None":
        """The template that the object's pods are made from, None for kinds that have none."""
        return None

    def row(self, obj: ObjectT, now_ns: int) -> list[str]:
        """The cells of an object, under `columns` and then `wide_columns`."""
        return [obj.metadata.name, age(obj.metadata, now_ns)]

    def related(self, obj: ObjectT) -> Related | list[Related] | None:
        """The objects that `describe` needs beside this one."""
        return None

    def describe(self, out: "Description", obj: ObjectT, related: Sequence[Any]) -> None:
        """Writes the description of an object, without its events. By default it has every field."""
        from orchestra.objects.printers.fields import describe_object

        out.metadata(obj.metadata)
        describe_object(out, obj)


WorkloadT = TypeVar("WorkloadT", bound="WorkloadObject")


class WorkloadStrategy(Strategy[WorkloadT]):
    """Kinds that create pods from spec.template and select them by spec.selector."""

    def warnings(self, obj: WorkloadT) -> "Iterable[Violation]":
        from orchestra.objects.validation.pod.warnings import template_warnings

        return template_warnings(obj.spec.template, "spec.template")

    def pod_selector(self, obj: WorkloadT) -> str:
        from orchestra.objects.selectors import selector_from

        # The strategy of ReplicationControllers, whose selector is a map, overrides this.
        return str(selector_from(cast("meta.LabelSelector", obj.spec.selector)))

    def pod_template(self, obj: WorkloadT) -> "core.PodTemplateSpec":
        return obj.spec.template


def strategy_of(kind: Kind[ObjectT]) -> Strategy[ObjectT]:
    """The strategy of a kind, from the kind's module, which loads at the first call."""
    found: Strategy[ObjectT] = kind.module.STRATEGY
    return found
