"""Finds the custom resources of Traefik that an Ingress names, and decides whether it may use them.

A reference has the form NAMESPACE-NAME@kubernetescrd. Both parts may contain dashes, so `a-b-c` can mean two
objects. A tenant who creates the wrong one must not be able to replace or break an Ingress's protection.
NAMESPACE/NAME@kubernetescrd is Orchestra's own form, which is never ambiguous.

As in Traefik, an Ingress may use an object of another namespace. But if the object would give the Ingress's
author access to a Secret, a credential or a Service of that namespace, it has to be "shared" with the
Ingress's namespace.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from orchestra.features.ingress.model.annotations.global_settings import CONFIG_MAP_KEY
from orchestra.features.ingress.model.annotations.reader import AnnotationReader, ObjectLookup
from orchestra.features.ingress.model.annotations.traefik.fields import Fields, Unusable
from orchestra.features.ingress.model.annotations.traefik.names import normalized
from orchestra.features.ingress.model.annotations.trusted_namespaces import (
    TRUSTED_NAMESPACES_ANNOTATION,
    trusting_command,
)
from orchestra.features.ingress.model.annotations.values import split_list
from orchestra.objects.codec.content import content_of
from orchestra.objects.kinds import NAMESPACE, Kind, ObjectT
from orchestra.pb import core, custom

# Only administrators write to this namespace.
ADMIN_NAMESPACE: Final = CONFIG_MAP_KEY[0]
_PROVIDER: Final = "kubernetescrd"
# The longest namespace, a dash, and the longest name.
_IDENTIFIER_LENGTH_MAX: Final = 63 + 1 + 253
_NAMESPACE_LENGTH_MAX: Final = 63


class Unresolved(Exception):
    """A reference leads to no object. The message completes "The annotation KEY ..."."""


class Referenced(NamedTuple):
    """A custom resource that an Ingress uses."""

    obj: custom.CustomObject
    reader: AnnotationReader
    is_shared: bool

    @property
    def namespace(self) -> str:
        return self.obj.metadata.namespace

    def __str__(self) -> str:
        return f'{self.obj.kind} "{self.namespace}/{self.obj.metadata.name}"'

    def spec(self) -> Fields:
        """Returns the object's spec. Raises: Unusable."""
        return Fields(content_of(self.obj).get("spec") or {})

    def require_sharing(self, why: str) -> None:
        """Raises Unusable unless the object is shared. `why` is a clause such as "it reads a Secret"."""
        if self.is_shared:
            return
        obj = self.obj
        resource = f"{obj.plural}.{obj.apiVersion.partition('/')[0]}/{obj.metadata.name}"
        command = trusting_command(
            self.namespace, resource, [*_trusted_namespaces(obj), self.reader.namespace]
        )
        raise Unusable(f"it belongs to another namespace, and {why}. Run `{command}` to allow that")

    def neighbor(self, kind: Kind[ObjectT], name: str, namespace: str = "") -> ObjectT:
        """Returns a Secret, ConfigMap or Service, by default from the same namespace. Raises: Unusable."""
        self.require_sharing(f"it uses a {kind.kind} there")
        assert self.reader.objects is not None
        namespace = namespace or self.namespace
        found = self.reader.objects.get(kind, namespace, name)
        if found is None:
            raise Unusable(
                f'the {kind.kind} "{name[:253]}" does not exist in the namespace "{namespace[:63]}"'
            )
        return found

    def refuse(self, why: Unusable) -> None:
        """Refuses the Ingress because of this object."""
        self.reader.refusals.append(f"The {self} cannot be used: {why}")

    def ignore(self, field_path: str, why: str) -> None:
        """Warns that one of the object's fields is ignored. `why` is a sentence without its full stop."""
        self.reader.warnings.append(f"Orchestra ignores {field_path} of the {self}. {why}")


def _trusted_namespaces(obj: custom.CustomObject) -> list[str]:
    return split_list(obj.metadata.annotations.get(TRUSTED_NAMESPACES_ANNOTATION, ""))


def referenced(reader: AnnotationReader, obj: custom.CustomObject) -> Referenced:
    """Returns an object together with whether it is shared with the Ingress's namespace."""
    trusted = {obj.metadata.namespace, *_trusted_namespaces(obj)}
    is_trusted = not trusted.isdisjoint(("*", reader.namespace))
    return Referenced(obj, reader, is_trusted or allows_cross_namespace(reader))


def allows_cross_namespace(reader: AnnotationReader) -> bool:
    """Whether an administrator has let all namespaces use each other's objects."""
    return reader.global_settings.boolean("allow-cross-namespace-resources")


def resolve(reader: AnnotationReader, kind: str, reference: str) -> Referenced | None:
    """Returns the object for NAMESPACE-NAME@kubernetescrd, or None if the reader looks up no objects.

    Raises: Unresolved.
    """
    text, _, provider = reference.partition("@")
    subject = f'names the {kind} "{reference[:_IDENTIFIER_LENGTH_MAX]}"'
    if not provider or len(text) > _IDENTIFIER_LENGTH_MAX:
        raise Unresolved(f"{subject}, which does not have the form NAMESPACE-NAME@{_PROVIDER}")
    if provider != _PROVIDER:
        raise Unresolved(
            f"{subject}, which is defined in Traefik's own configuration. Create it as a {kind} object, and "
            f"name that as NAMESPACE-NAME@{_PROVIDER}"
        )
    if reader.objects is None:
        return None
    identifier = normalized(text)
    candidates = reader.objects.get_traefik(kind, identifier)
    if candidates is None:
        raise Unresolved(f"{subject}, but Traefik's CustomResourceDefinitions are not installed")
    if "/" in text:
        candidates = [each for each in candidates if _exact_name(each) == text]
    if not candidates:
        raise Unresolved(f"{subject}, which does not exist")
    meant = candidates if "/" in text else _meant_objects(reader, identifier, candidates)
    if len(meant) != 1:
        spellings = " or ".join(f"{_exact_name(each)}@{_PROVIDER}" for each in (meant or candidates)[:3])
        raise Unresolved(
            f"{subject}, which can be read as more than one namespace and name. If you mean {spellings}, "
            "write it that way"
        )
    return referenced(reader, meant[0])


def _exact_name(obj: custom.CustomObject) -> str:
    return f"{obj.metadata.namespace}/{obj.metadata.name}"


def _meant_objects(
    reader: AnnotationReader, identifier: str, candidates: Sequence[custom.CustomObject]
) -> Sequence[custom.CustomObject]:
    """Returns the candidates that the Ingress's author may have meant. Only a single one can be used.

    If several namespaces fit the identifier, no object counts that is newer than the Ingress. So a tenant
    changes nothing by creating an object or a namespace, and cannot stand in for a deleted object.
    """
    # No other tenant can write to these two namespaces.
    for namespace in (reader.namespace, ADMIN_NAMESPACE):
        if found := [each for each in candidates if each.metadata.namespace == namespace]:
            return found
    assert reader.objects is not None
    fitting = _fitting_namespaces(reader.objects, identifier)
    if len({each.metadata.name for each in fitting} | {each.metadata.namespace for each in candidates}) == 1:
        return candidates
    created = reader.ingress.metadata.creationTimestamp.seconds
    older = [each for each in candidates if each.metadata.creationTimestamp.seconds <= created]
    if len(older) != 1:
        return older
    # The namespace `a` may have created its object in advance, to stand in for one that `a-b` creates later.
    length = len(normalized(older[0].metadata.namespace))
    longer = (each.metadata for each in fitting if len(each.metadata.name) > length)
    if any(each.creationTimestamp.seconds <= created for each in longer):
        return []
    if other := next((each for each in candidates if each is not older[0]), None):
        reader.warnings.append(
            f"{identifier}@{_PROVIDER} is taken to be the {other.kind} {_exact_name(older[0])}, and not the "
            f"newer {_exact_name(other)}. To choose one, write NAMESPACE/NAME@{_PROVIDER}"
        )
    return older


def _fitting_namespaces(objects: ObjectLookup, identifier: str) -> list[core.Namespace]:
    """Returns the existing namespaces with which an identifier begins."""
    ends = (end for end, character in enumerate(identifier[: _NAMESPACE_LENGTH_MAX + 1]) if character == "-")
    found = (objects.get(NAMESPACE, "", identifier[:end]) for end in ends)
    return [each for each in found if each is not None]


def find(reader: AnnotationReader, kind: str, namespace: str, name: str) -> Referenced | None:
    """Returns the object with exactly this namespace and name, or None if it does not exist."""
    assert reader.objects is not None
    for each in reader.objects.get_traefik(kind, normalized(f"{namespace}-{name}")) or ():
        if (each.metadata.namespace, each.metadata.name) == (namespace, name):
            return referenced(reader, each)
    return None
