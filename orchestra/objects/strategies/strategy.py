"""`Strategy`, the base class for everything that the API does differently for each kind of object.

Each kind's module in this package derives a class from `Strategy` and overrides what is special about the
kind. One class covers what Kubernetes spreads over a registry strategy, a table printer and a kubectl
describer. `orchestra.objects.generic` calls the hooks during writes, and the command line calls those for
`get` and `describe`.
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


# The fields of `metadata` that clients set, apart from the object's name and namespace.
CLIENT_METADATA_FIELDS = ("labels", "annotations", "finalizers", "ownerReferences")


class RelatedQuery(NamedTuple):
    """A list request for other objects that `describe` shows, such as the pods of a ReplicaSet."""

    kind: Kind
    # "" for all namespaces, or for a cluster-scoped kind.
    namespace: str = ""
    # A label selector and a field selector. "" matches all objects.
    labels: str = ""
    fields: str = ""


class Subresource(Generic[ObjectT]):
    """A subresource other than `status` that updates a part of an object, such as a pod's `resize`.

    The client sends the whole object, and the server ignores all fields outside of that part.
    """

    # Whether a change of the spec through the subresource increments metadata.generation.
    changes_generation = True
    # The fields of `metadata` that a REST write of the subresource also updates.
    writable_metadata: tuple[str, ...] = ()

    def copy(self, target: ObjectT, source: ObjectT) -> None:
        """Copies the subresource's fields from the client's object to a copy of the stored object."""
        raise NotImplementedError

    def validate(self, errors: "FieldErrors", new: ObjectT, old: ObjectT) -> None:
        """Checks a write of the subresource."""


class Strategy(Generic[ObjectT]):
    """The defaults, validation, table columns, `describe` output and field documentation of one kind.

    The hooks `set_*` and `prepare_*` change their first argument in place. In an update, `new` is the object
    to be stored and `old` is the stored one. `now_ns` is the current time in nanoseconds since the Unix
    epoch. The hooks `validate*` add their violations to `errors`.
    """

    # The function in `orchestra.objects.names` that checks metadata.name.
    name_syntax: Literal["dns_subdomain", "dns_label", "path_segment"] = "dns_subdomain"
    # Whether a create keeps the status that the client has sent. Otherwise the status starts empty.
    keeps_status_on_create = False
    # Whether the kind uses metadata.generation. With None, it does if it has a spec.
    has_generation: bool | None = None
    # The subresources that update a part of the object, by name. `status` is not listed.
    subresources: ClassVar[Mapping[str, Subresource[Any]]] = {}
    # Whether objects of the kind expire and are deleted automatically, as Events are.
    has_time_to_live = False

    # The fields of `metadata` that a REST write of the `status` subresource also updates.
    metadata_writable_via_status: tuple[str, ...] = CLIENT_METADATA_FIELDS
    # The most values (strings, numbers, lists, ...) in the JSON of an object or a patch. This bounds the CPU
    # time of a write.
    values_max = 25_000
    # Whether an update of a missing object creates it (Kubernetes' AllowCreateOnUpdate).
    allows_create_on_update = False
    # Whether an update must have a resourceVersion (the opposite of Kubernetes' AllowUnconditionalUpdate).
    update_requires_resource_version = False
    # Whether a delete without a propagation policy orphans the object's dependents.
    orphans_by_default = False

    # If this is set, creating an object whose name is not a DNS label causes a warning. The text says where
    # such a name causes trouble. For a Deployment it is "Pod names and hostnames".
    name_is_used_in = ""

    # The column headers of `get`, and the headers that `-o wide` adds.
    columns: tuple[str, ...] = ("NAME", "AGE")
    wide_columns: tuple[str, ...] = ()
    # Whether `describe` prints an Events section: always, only if the object has Events, or never.
    describes_events: Literal["always", "if any", "never"] = "always"
    # The texts for `explain` and OpenAPI, by protobuf message type and field: docs["PodSpec"]["nodeName"].
    # The field "" describes the type itself.
    docs: ClassVar[Mapping[str, Mapping[str, str]]] = {}

    def set_defaults(self, obj: ObjectT) -> None:
        """Fills in the fields that a manifest leaves out. It must be idempotent."""

    def prepare_create(self, obj: ObjectT, now_ns: int) -> None:
        """Sets the server-owned fields of a new object, after its status has been cleared."""

    def prepare_update(self, new: ObjectT, old: ObjectT, now_ns: int) -> None:
        """Copies from `old` the fields that an update may not change, or may omit."""

    def is_new_generation(self, new: ObjectT, old: ObjectT) -> bool:
        """Whether a change of metadata, such as a Deployment's annotations, increments the generation."""
        return False

    def prepare_status_update(self, new: ObjectT, old: ObjectT) -> None:
        """Corrects the fields of `new.status` that the server decides, whatever the client has sent."""

    def set_subresource_timestamps(self, new: ObjectT, old: ObjectT, now_ns: int) -> None:
        """Fills in the timestamps that a write of `status` or of another subresource has left out."""

    def prepare_delete(self, obj: ObjectT) -> None:
        """Makes kind-specific changes to an object that has just received its deletionTimestamp."""

    def grace_seconds(self, obj: ObjectT, options: "meta.DeleteOptions") -> int:
        """Returns the grace period of a delete: how long the object is kept so that it can shut down."""
        return 0

    def is_removal_blocked(self, obj: ObjectT) -> bool:
        """Whether something other than metadata.finalizers prevents the removal of a terminating object."""
        return False

    def validate_before_defaults(self, errors: "FieldErrors", obj: ObjectT, old: ObjectT | None) -> None:
        """Checks the object as the client sent it, for mistakes that defaulting would hide.

        An example is an explicit "" in a field where `set_defaults` would replace it. `old` is the
        stored object, or None in a create.
        """

    def validate(self, errors: "FieldErrors", obj: ObjectT) -> None:
        """Checks the fields of an object, at each create and update."""

    def validate_create(self, errors: "FieldErrors", obj: ObjectT) -> None:
        """Checks the rules that apply only to new objects."""

    def validate_update(self, errors: "FieldErrors", new: ObjectT, old: ObjectT) -> None:
        """Checks the rules that compare `new` with `old`, mostly that immutable fields are unchanged."""

    def validate_status_update(self, errors: "FieldErrors", new: ObjectT, old: ObjectT) -> None:
        """Checks a write of the `status` subresource."""

    def warnings(self, obj: ObjectT) -> "Iterable[Violation]":
        """Returns warnings about settings that are valid, but may not work as the user expects."""
        return ()

    def update_warnings(self, new: ObjectT, old: ObjectT) -> "Iterable[Violation]":
        """Returns the warnings for an update, which by default are those of `warnings`.

        An object with a pod template gets none if the update leaves its metadata.generation unchanged.
        """
        if self.pod_template(new) is not None and new.metadata.generation == old.metadata.generation:
            return ()
        return self.warnings(new)

    def status_warnings(self, obj: ObjectT) -> "Iterable[Violation]":
        """Returns the warnings for a write of the `status` subresource."""
        return ()

    def kubernetes_path_translator(self, obj: ObjectT) -> "Callable[[str], str]":
        """Returns a function that converts a violation's field path to the path that Kubernetes reports.

        CustomResourceDefinitions override this. If all their versions have the same schema, Kubernetes
        reports its errors once below `spec`, and not below each of `spec.versions`.
        """
        return str  # The identity function for strings.

    def pod_selector(self, obj: ObjectT) -> str | None:
        """Returns the label selector of the object's pods, or None if the kind selects no pods."""
        return None

    def pod_template(self, obj: ObjectT) -> "core.PodTemplateSpec | None":
        """Returns the template of the object's pods, or None if the kind has no template."""
        return None

    def table_row(self, obj: ObjectT, now_ns: int) -> list[str]:
        """Returns the object's cells in the table of `get`: first for `columns`, then for `wide_columns`."""
        return [obj.metadata.name, age(obj.metadata, now_ns)]

    def table_rows(self, objects: Iterable[ObjectT], now_ns: int) -> Iterable[list[str]]:
        """Returns the `table_row` of each object. A kind overrides this if a row depends on the others."""
        return (self.table_row(obj, now_ns) for obj in objects)

    def related_queries(self, obj: ObjectT) -> RelatedQuery | list[RelatedQuery] | None:
        """Returns the list requests whose results `describe` receives as its argument `related`."""
        return None

    def describe(self, out: "Description", obj: ObjectT, related: Sequence[Any]) -> None:
        """Writes the output of `describe`, without the Events. The default lists every field.

        `out` collects the lines of text, and `related` has the objects that `related_queries` asked for.
        """
        from orchestra.objects.printers.fields import describe_object

        out.metadata(obj.metadata)
        describe_object(out, obj)


WorkloadT = TypeVar("WorkloadT", bound="WorkloadObject")


class WorkloadStrategy(Strategy[WorkloadT]):
    """The base for kinds that create pods from spec.template and select them by spec.selector."""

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
    """Returns the strategy of a kind. The first call imports the kind's module."""
    strategy: Strategy[ObjectT] = kind.module.STRATEGY
    return strategy
