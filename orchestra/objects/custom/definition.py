"""The API server's in-memory form of one revision of a CustomResourceDefinition.

A "revision" is one combination of the CustomResourceDefinition's uid, generation and names. Each revision
that is Established gets a CustomDefinition.
"""

import copy
import weakref
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING

from orchestra.base.errors import BadRequest
from orchestra.objects.copying import copy_of
from orchestra.objects.custom.version import CustomVersion
from orchestra.objects.kinds import added_kind
from orchestra.objects.kinds.added import KindDefinition
from orchestra.objects.kinds.registry import version_rank
from orchestra.pb import apiextensions

if TYPE_CHECKING:
    from orchestra.objects.custom.declared import Schema


class CustomDefinition(KindDefinition):
    """The kind and the versions of a valid CustomResourceDefinition. A change creates a new instance.

    It keeps no reference to the CustomResourceDefinition itself, and compiles a schema only when an object
    needs it. It uses the names in `status.acceptedNames`, or those in the spec until any are accepted.
    """

    # The versions that have `served: true`. There may be none.
    served_versions: Sequence[CustomVersion]
    # Every version by its apiVersion, whether it is served or not.
    versions: Mapping[str, CustomVersion]
    # The version in which objects are stored.
    storage: CustomVersion

    def __init__(
        self, crd: apiextensions.CustomResourceDefinition, declared: "Callable[[str], Schema] | None" = None
    ) -> None:
        """Raises BadRequest without a storage version, or if the names could collide in the store's keys.

        declared: for a `crd` without schemas, returns the schema of the version with a name.
        """
        spec = crd.spec
        names = _effective_names(crd)
        self.name = crd.metadata.name
        self.uid = crd.metadata.uid
        # A custom kind's store keys begin with its group, and a built-in kind's with its plural. The dot in
        # the group keeps them apart.
        if "." not in spec.group or "/" in spec.group + names.plural or not (names.plural and names.kind):
            raise BadRequest(f'the CustomResourceDefinition "{self.name}" has no valid group and names')
        if sum(entry.storage for entry in spec.versions) != 1:
            raise BadRequest(f'the CustomResourceDefinition "{self.name}" needs exactly one storage version')
        self._revision = _revision_key(crd)
        # `added_kind` returns the same object for the same arguments, so `kind` usually stays identical from
        # one revision to the next.
        self.kind = added_kind(spec.group, names.kind, names.plural, namespaced=spec.scope == "Namespaced")
        # The conversion webhook, or None if `spec.conversion.strategy` is not Webhook.
        self.webhook: apiextensions.WebhookConversion | None = (
            copy_of(spec.conversion.webhook) if spec.conversion.strategy == "Webhook" else None
        )
        versions = [
            CustomVersion(
                self.kind,
                names,
                entry,
                _deprecation_warning(spec, entry),
                None if declared is None else partial(declared, entry.name),
            )
            for entry in spec.versions
        ]
        self.versions = {entry.api_version: entry for entry in versions}
        self.served_versions = [
            each for each, entry in zip(versions, spec.versions, strict=True) if entry.served
        ]
        self.storage = next(
            each for each, entry in zip(versions, spec.versions, strict=True) if entry.storage
        )
        for entry in versions:
            entry.definition = self

    def __repr__(self) -> str:
        return f"<Definition {self.name}>"

    def retire(self) -> None:
        """Breaks the reference cycle of a replaced or deleted definition, so that it is freed promptly.

        A definition and its versions refer to each other, and the server rarely runs Python's cyclic garbage
        collector. So the definition replaces its versions with copies that refer to it only weakly. A running
        request that holds an original version still keeps the definition alive.
        """
        copies = {name: copy.copy(entry) for name, entry in self.versions.items()}
        for entry in copies.values():
            entry.definition = weakref.proxy(self)
        self.versions = copies
        self.served_versions = [copies[entry.api_version] for entry in self.served_versions]
        self.storage = copies[self.storage.api_version]

    def describes(self, crd: apiextensions.CustomResourceDefinition) -> bool:
        """Whether `crd` has the same spec and names as this definition. If so, open watches can continue."""
        return self._revision == _revision_key(crd)


def _effective_names(
    crd: apiextensions.CustomResourceDefinition,
) -> apiextensions.CustomResourceDefinitionNames:
    accepted = crd.status.acceptedNames
    return accepted if accepted.plural and accepted.kind else crd.spec.names


def _revision_key(crd: apiextensions.CustomResourceDefinition) -> tuple[str, int, bytes]:
    return crd.metadata.uid, crd.metadata.generation, _effective_names(crd).SerializeToString()


def _deprecation_warning(
    spec: apiextensions.CustomResourceDefinitionSpec, version: apiextensions.CustomResourceDefinitionVersion
) -> str:
    """Returns the deprecation warning for requests to a version, or "" if it is not deprecated."""
    if not version.deprecated:
        return ""
    if version.HasField("deprecationWarning"):
        return version.deprecationWarning
    text = f"{spec.group}/{version.name} {spec.names.kind} is deprecated"
    usable = [entry.name for entry in spec.versions if entry.served and not entry.deprecated]
    best = min([version.name, *usable], key=lambda name: (version_rank(name), name))
    return text if best == version.name else f"{text}; use {spec.group}/{best} {spec.names.kind}"
