"""What one write may own: the version in which it is made, and the fields that its subresource keeps."""

from collections.abc import Callable
from typing import Any, Final, NamedTuple, Protocol

from orchestra.objects.ownership import field_sets
from orchestra.objects.ownership.entries import Entries
from orchestra.objects.ownership.field_sets import FieldSet, named
from orchestra.objects.ownership.layouts import Layout, layout_of
from orchestra.objects.ownership.values import Changes, as_declared


class Form(Protocol):
    """One version in which a stored kind is served."""

    api_version: str
    kind: str

    @property
    def message(self) -> Any:
        """The class of the objects in this form."""

    def from_stored(self, obj: Any) -> Any:
        """A stored object in this form."""

    def to_stored(self, obj: Any) -> Any:
        """An object of this form as it is stored."""


class CustomForm:
    """What the Form of a custom kind says itself, since all such kinds share one message."""

    # The steps to the replicas that a Scale sets. There are none without that subresource.
    replicas_path: tuple[str, ...]

    @property
    def layout(self) -> Layout:
        """The layout of the objects' JSON."""
        raise NotImplementedError

    @property
    def has_status(self) -> bool:
        """Whether the status is a subresource. Otherwise it is a field like any other."""
        raise NotImplementedError

    def replicas(self, obj: Any) -> int:
        """The value at `replicas_path`, 0 if there is none."""
        raise NotImplementedError


def layout_in(form: Form) -> Layout:
    """The layout of a form's JSON."""
    return form.layout if isinstance(form, CustomForm) else layout_of(form.message)


# The fields of metadata that identify an object, or that the server keeps.
UNOWNED: Final = (
    "name",
    "namespace",
    "creationTimestamp",
    "selfLink",
    "uid",
    "generation",
    "managedFields",
    "resourceVersion",
)
_UNOWNED: Final = named("metadata", *(f"metadata.{name}" for name in UNOWNED))

_METADATA = named("metadata")
_SPEC = named("spec")
_STATUS = named("status")
_ALL_BUT_STATUS: Final = named("metadata", "spec")
# What a write ignores, by subresource and kind, where that is not just the other half of the object.
_IGNORED: Final = {
    ("", "CertificateSigningRequest"): named("spec", "status"),
    ("approval", "CertificateSigningRequest"): named("spec", "status.certificate"),
    ("status", "CertificateSigningRequest"): named("spec", "status.conditions"),
    ("status", "Deployment"): named("spec", "metadata.labels"),
    ("status", "Pod"): named("spec", "metadata.deletionTimestamp", "metadata.ownerReferences"),
    ("status", "FlowSchema"): _ALL_BUT_STATUS,
    ("status", "PriorityLevelConfiguration"): _ALL_BUT_STATUS,
    ("status", "ValidatingAdmissionPolicy"): _ALL_BUT_STATUS,
    ("status", "VolumeAttachment"): _ALL_BUT_STATUS,
}
# The subresources that ignore everything else.
_ONLY: Final = {
    "ephemeralcontainers": named("spec.ephemeralContainers"),
    "resize": named(
        *(
            f"spec.{containers}.*.{field}"
            for containers in ("containers", "initContainers")
            for field in ("name", "resources", "resizePolicy")
        )
    ),
}


class Scope(NamedTuple):
    """Who writes what, and when."""

    manager: str
    form: Form
    subresource: str
    # In Unix time.
    seconds: int
    # Finds the kind's other forms by their apiVersion.
    form_of: Callable[[str], Form | None]
    # False for a subresource that is written over gRPC.
    writes_metadata: bool = True

    def kept(self, fields: FieldSet) -> FieldSet:
        """The fields that this write does not ignore."""
        if not self.writes_metadata:
            fields = field_sets.outside(fields, _METADATA)
        if self.subresource in _ONLY:
            # kube-apiserver records every field that such a request changes, although it stores only these.
            return fields if self.writes_metadata else field_sets.inside(fields, _ONLY[self.subresource])
        usual = _SPEC if self.subresource == "status" else _STATUS
        if isinstance(self.form, CustomForm):
            return field_sets.outside(fields, usual) if self.form.has_status else fields
        return field_sets.outside(fields, _IGNORED.get((self.subresource, self.form.kind), usual))

    def current(self, entries: Entries) -> Entries:
        """The entries under today's schemas, which for a custom kind may have changed since."""
        if not isinstance(self.form, CustomForm):
            return entries
        return {
            owner: entry.owning(as_declared(layout_in(form), entry.fields))
            if (form := self.form_of(entry.api_version))
            else entry
            for owner, entry in entries.items()
        }

    def in_each_version(self, compare: Callable[[Form], Changes]) -> Callable[[str], Changes | None]:
        """Makes the function that says what the write changes in a version, comparing once for each."""
        known: dict[str, Changes | None] = {}

        def changes_in(api_version: str) -> Changes | None:
            if api_version not in known:
                form = self.form if api_version == self.form.api_version else self.form_of(api_version)
                known[api_version] = None if form is None else Changes(*map(self.kept, compare(form)))
            return known[api_version]

        return changes_in


def ownable(fields: FieldSet) -> FieldSet:
    """The fields without those that nobody owns."""
    return field_sets.difference(fields, _UNOWNED)
