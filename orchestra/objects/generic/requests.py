"""Kubernetes' rules for a write request as such: its preconditions, and the metadata that it may change.

The error messages are Kubernetes'. Source: k8s.io/apiserver/pkg/registry.
"""

from collections.abc import Callable, Mapping
from typing import Final, cast

from google.protobuf.message import Message

from orchestra.base.errors import BadRequest, Conflict, Invalid, Violation, invalid
from orchestra.objects.codec import to_json
from orchestra.objects.copying import copy_of
from orchestra.objects.generic.deletion import FINALIZER_FOREGROUND, FINALIZER_ORPHAN
from orchestra.objects.kinds import JOB, ApiObject, Kind, kind_of
from orchestra.objects.strategies.strategy import strategy_of
from orchestra.objects.validation.metadata import validate_metadata
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import meta

# The prefixes of security-sensitive annotations. A write of a subresource, such as `status`, cannot change
# them, because its caller may lack the permission to update the object itself.
_PROTECTED_PREFIXES: Final = (
    "orchestra.dev/",
    "kubernetes.io/config.",
    "container.apparmor.security.beta.kubernetes.io/",
)


def check_version_given(obj: ApiObject) -> None:
    """Raises Invalid if the object has no resourceVersion, although an update of its kind demands one."""
    if not obj.metadata.resourceVersion and strategy_of(kind_of(obj)).update_requires_resource_version:
        violation = Violation("metadata.resourceVersion", "Invalid value: 0: must be specified for an update")
        raise invalid(kind_of(obj).resource, obj.metadata.name, [violation])


def wrong_kind(stated: object, kind: str, name: str) -> Invalid:
    """Returns the error for a custom object whose `kind` field (`stated`) is not the kind in the URL."""
    other = str(stated)[:100]
    return invalid(other, name, [Violation("kind", f'Invalid value: "{other}": must be {kind}')])


def check_uid(kind: Kind, namespace: str, name: str, expected: str, found: str) -> None:
    """Raises Conflict if a write has a uid precondition that the stored object does not meet."""
    if expected and expected != found:
        raise Conflict(
            f'Operation cannot be fulfilled on {kind.resource} "{name}": StorageError: invalid object, '
            f"Code: 4, Key: {kind.key(namespace, name)}, ResourceVersion: 0, AdditionalErrorMsg: "
            f"Precondition failed: UID in precondition: {expected}, UID in object meta: {found}",
            kind=kind.resource,
            name=name,
        )


def check_same_name(new: meta.ObjectMeta, stored: meta.ObjectMeta) -> None:
    """Raises BadRequest if the body of a write has another name or namespace than the URL."""
    if new.name != stored.name:
        raise BadRequest(
            f"the name of the object ({new.name}) does not match the name on the URL ({stored.name})"
        )
    if new.namespace and stored.namespace and new.namespace != stored.namespace:
        raise BadRequest(
            "the namespace of the provided object does not match the namespace sent on the request"
        )


def check_update(wanted: ApiObject, old: ApiObject, subresource: str) -> None:
    """Rejects changes to metadata that only the server may make. Raises: BadRequest, Invalid."""
    new = wanted.metadata
    stored = old.metadata
    errors = FieldErrors()
    check_same_name(new, stored)
    if new.resourceVersion not in ("", stored.resourceVersion):
        # The client's copy is stale, so the store will reject the update with a Conflict.
        return
    if new.uid and new.uid != stored.uid:
        errors.immutable("metadata.uid", new.uid)
    if not subresource:
        if new.deletionTimestamp.seconds and not stored.HasField("deletionTimestamp"):
            errors.immutable("metadata.deletionTimestamp", to_json(new)["deletionTimestamp"])
        grace: Final = "deletionGracePeriodSeconds"
        if new.HasField(grace) and not (
            stored.HasField(grace) and getattr(new, grace) == getattr(stored, grace)
        ):
            errors.immutable(f"metadata.{grace}", getattr(new, grace))
    if errors.violations:
        raise invalid(kind_of(old).kind, stored.name, errors.violations)


def drop_repeated_owners(metadata: meta.ObjectMeta) -> str:
    """Removes duplicate owner references in place. Returns a warning, or "" if there were none."""
    owners = metadata.ownerReferences
    if len(owners) < 2:
        return ""
    seen = set()
    repeated = []
    for index, owner in enumerate(owners):
        if (encoded := owner.SerializeToString(deterministic=True)) in seen:
            repeated.append(index)
        seen.add(encoded)
    if not repeated:
        return ""
    uids = ", ".join(dict.fromkeys(owners[index].uid for index in repeated))
    for index in reversed(repeated):
        del owners[index]
    return (
        ".metadata.ownerReferences contains duplicate entries; API server dedups owner references in 1.20+, "
        f"and may reject such requests as early as 1.24; please fix your requests; "
        f"duplicate UID(s) observed: {uids}"
    )


def write_metadata(updated: ApiObject, wanted: meta.ObjectMeta, subresource: str) -> None:
    """Copies the metadata fields that a write of this subresource may change.

    `wanted` is the metadata that the client has sent, and `updated` is the object that will be stored.
    """
    strategy = strategy_of(kind_of(updated))
    metadata = updated.metadata
    fields = (
        strategy.metadata_writable_via_status
        if subresource == "status"
        else strategy.subresources[subresource].writable_metadata
    )
    for name in fields:
        if name == "annotations":
            for key in [key for key in metadata.annotations if not key.startswith(_PROTECTED_PREFIXES)]:
                del metadata.annotations[key]
            annotate(metadata, wanted.annotations)
        else:
            cast("Message", metadata).ClearField(name)
            getattr(metadata, name).MergeFrom(getattr(wanted, name))


def annotate(metadata: meta.ObjectMeta, annotations: Mapping[str, str]) -> None:
    """Adds the annotations, except those that a write of a subresource may not set."""
    metadata.annotations.update(
        {key: text for key, text in annotations.items() if not key.startswith(_PROTECTED_PREFIXES)}
    )


def metadata_violations(new: ApiObject, old: ApiObject) -> list[Violation]:
    """Returns the violations that a write of a subresource adds: those in `new`'s metadata, not `old`'s."""
    if new.metadata == old.metadata:
        return []
    new_errors = FieldErrors()
    old_errors = FieldErrors()
    # No subresource writes the name, so it is not checked again.
    validate_metadata(new_errors, new.metadata, kind_of(new), name_check=lambda name: None)
    validate_metadata(old_errors, old.metadata, kind_of(old), name_check=lambda name: None)
    return [each for each in new_errors.violations if each not in old_errors.violations]


def delete_options(
    obj: ApiObject, options: meta.DeleteOptions | None, warn: Callable[[str], None]
) -> meta.DeleteOptions:
    """Returns the options of a delete with the kind's default propagation."""
    kind = kind_of(obj)
    metadata = obj.metadata
    checked = options or meta.DeleteOptions()
    policy = checked.propagationPolicy
    uses_default_policy = (
        not policy and not checked.HasField("orphanDependents") and not metadata.HasField("deletionTimestamp")
    )
    # For some kinds, such as Job, a delete without a propagation policy leaves the dependents in place.
    if (
        uses_default_policy
        and strategy_of(kind).orphans_by_default
        and not {FINALIZER_FOREGROUND, FINALIZER_ORPHAN} & set(metadata.finalizers)
    ):
        checked = copy_of(checked)
        checked.propagationPolicy = "Orphan"
        if kind is JOB:
            warn(
                "child pods are preserved by default when jobs are deleted; set propagationPolicy=Background "
                "to remove them or set propagationPolicy=Orphan to suppress this warning"
            )
    return checked
