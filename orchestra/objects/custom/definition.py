"""What a master makes of one state of a CustomResourceDefinition."""

import copy
import weakref
from collections.abc import Mapping, Sequence

from orchestra.base.errors import BadRequest
from orchestra.objects.copying import copy_of
from orchestra.objects.custom.version import Version
from orchestra.objects.kinds import added_kind
from orchestra.objects.kinds.added import KindDefinition
from orchestra.objects.kinds.registry import version_rank
from orchestra.pb import apiextensions


class Definition(KindDefinition):
    """The kind of a valid CustomResourceDefinition and its versions, for `Registry.add`. It never changes.

    It keeps no reference to the message, and compiles a schema only when an object needs it. Its names are
    `status.acceptedNames`, or those of the spec while there are none.
    """

    forms: Sequence[Version]
    versions: Mapping[str, Version]
    storage: Version

    def __init__(self, crd: apiextensions.CustomResourceDefinition) -> None:
        """Raises BadRequest for names that could reach the keys of another kind, or no storage version."""
        spec = crd.spec
        names = _names(crd)
        self.name = crd.metadata.name
        self.uid = crd.metadata.uid
        # The dot keeps the keys of a group apart from those of the built-in kinds, which begin with a plural.
        if "." not in spec.group or "/" in spec.group + names.plural or not (names.plural and names.kind):
            raise BadRequest(f'the CustomResourceDefinition "{self.name}" has no valid group and names')
        if sum(each.storage for each in spec.versions) != 1:
            raise BadRequest(f'the CustomResourceDefinition "{self.name}" needs exactly one storage version')
        self._state = _state(crd)
        self.kind = added_kind(spec.group, names.kind, names.plural, spec.scope == "Namespaced")
        # None for the strategy None, under which versions differ only in their apiVersion and their schema.
        self.webhook: apiextensions.WebhookConversion | None = (
            copy_of(spec.conversion.webhook) if spec.conversion.strategy == "Webhook" else None
        )
        made = [Version(self.kind, names, each, _warning(spec, each)) for each in spec.versions]
        self.versions = {each.api_version: each for each in made}
        self.forms = [form for form, each in zip(made, spec.versions, strict=True) if each.served]
        self.storage = next(form for form, each in zip(made, spec.versions, strict=True) if each.storage)
        for each in made:
            each.definition = self

    def __repr__(self) -> str:
        return f"<Definition {self.name}>"

    def retire(self) -> None:
        """Lets reference counting free a definition that is replaced or deleted.

        It and its versions refer to each other, and a master rarely collects such cycles. So it keeps copies
        of its versions, which refer to it weakly. A request that still has an original keeps all of it alive.
        """
        copies = {name: copy.copy(each) for name, each in self.versions.items()}
        for each in copies.values():
            each.definition = weakref.proxy(self)
        self.versions = copies
        self.forms = [copies[each.api_version] for each in self.forms]
        self.storage = copies[self.storage.api_version]

    def describes(self, crd: apiextensions.CustomResourceDefinition) -> bool:
        """Whether a stored definition still has this spec and these names. If so, its watches can go on."""
        return self._state == _state(crd)


def _names(crd: apiextensions.CustomResourceDefinition) -> apiextensions.CustomResourceDefinitionNames:
    accepted = crd.status.acceptedNames
    return accepted if accepted.plural and accepted.kind else crd.spec.names


def _state(crd: apiextensions.CustomResourceDefinition) -> tuple[str, int, bytes]:
    return crd.metadata.uid, crd.metadata.generation, _names(crd).SerializeToString()


def _warning(
    spec: apiextensions.CustomResourceDefinitionSpec, version: apiextensions.CustomResourceDefinitionVersion
) -> str:
    if not version.deprecated or version.HasField("deprecationWarning"):
        return version.deprecationWarning * version.deprecated
    text = f"{spec.group}/{version.name} {spec.names.kind} is deprecated"
    usable = [each.name for each in spec.versions if each.served and not each.deprecated]
    best = min([version.name, *usable], key=lambda name: (version_rank(name), name))
    return text if best == version.name else f"{text}; use {spec.group}/{best} {spec.names.kind}"
