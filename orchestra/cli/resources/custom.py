"""Loads manifests that may contain custom resources, for the verbs that take -f, such as `apply`.

`files.load` returns a custom object as a plain dictionary, because its kind is unknown. This module looks the
kind up, in the CustomResourceDefinitions among the same manifests or on the server, and replaces the
dictionary by a ParsedObject.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, cast

from orchestra.cli.resources.arguments import aggregated_versions, use_kubectl_hint
from orchestra.cli.resources.files import LoadedManifests, load
from orchestra.cli.session import Session
from orchestra.objects.codec import decode
from orchestra.objects.codec.suggestions import nearest
from orchestra.objects.kinds import CUSTOM_RESOURCE_DEFINITION, KINDS, Kind, kind_of
from orchestra.objects.kinds.served import CustomKind, ParsedObject
from orchestra.objects.manifests import ManifestObject
from orchestra.pb import api_v1_custom_pb2 as api
from orchestra.pb import meta

if TYPE_CHECKING:
    from orchestra.pb import apiextensions


class DefinedKind(CustomKind):
    """A version of a custom kind that one of the manifests defines. The server may not know it yet."""

    def __init__(
        self,
        definition: "apiextensions.CustomResourceDefinition",
        version: "apiextensions.CustomResourceDefinitionVersion",
    ) -> None:
        spec = definition.spec
        names = definition.spec.names
        super().__init__(
            api.ServedKind(
                api_version=f"{spec.group}/{version.name}",
                kind=names.kind,
                plural=names.plural,
                singular=names.singular,
                namespaced=spec.scope == "Namespaced",
                resource=f"{names.plural}.{version.name}.{spec.group}",
                subresources=["status"] if version.subresources.HasField("status") else [],
            )
        )
        # The schema against which the CLI validates this version's objects in a client-side dry run.
        self.props = version.schema.openAPIV3Schema


async def load_with_custom_kinds(
    session: Session, names: Sequence[str], **load_options: Any
) -> LoadedManifests:
    """Loads manifests with `load`, and resolves the kinds of custom objects, asking the server if needed.

    `names` are the values of -f.
    """
    loaded = load(names, recursive=getattr(session.options, "recursive", False), custom=True, **load_options)
    if needed_types := {_api_version_and_kind(obj) for obj in loaded.objects if isinstance(obj, dict)}:
        aggregated: Sequence[str] = ()
        kinds = defined_kinds(loaded)
        if loaded.by_name or needed_types - {(kind.api_version, kind.kind) for kind in kinds}:
            served = await session.custom_kinds()
            # If the manifests and the server both define a kind, the earlier entry in `kinds` is used. A
            # lookup by name needs the server's definition. Other verbs need the one in the manifests,
            # which is about to be applied.
            kinds = [*served, *kinds] if loaded.by_name else [*kinds, *served]
        if needed_types - {(kind.api_version, kind.kind) for kind in kinds}:
            aggregated = await aggregated_versions(session)
        resolve_custom_objects(loaded, kinds, "apply its CustomResourceDefinition first", aggregated)
    return loaded


def defined_kinds(loaded: LoadedManifests) -> list[CustomKind]:
    """Returns the served versions of the CustomResourceDefinitions among the manifests."""
    return [
        DefinedKind(obj, version)
        for obj in cast("list[Any]", loaded.objects)
        if not isinstance(obj, dict) and kind_of(obj) is CUSTOM_RESOURCE_DEFINITION
        for version in obj.spec.versions
        if version.served
    ]


def resolve_custom_objects(
    loaded: LoadedManifests, kinds: Sequence[CustomKind], remedy: str, aggregated: Sequence[str] = ()
) -> None:
    """Replaces each dictionary in `loaded.objects` by a ParsedObject, or removes it and records an error.

    `remedy` is the advice in the error for a kind that is not in `kinds`. `aggregated` has the apiVersions
    that aggregated API servers serve. Orchestra's CLI cannot handle such objects, so it advises kubectl.
    """
    by_type = {(kind.api_version, kind.kind): kind for kind in reversed(kinds)}
    objects = []
    for obj in loaded.objects:
        if isinstance(obj, dict):
            source = loaded.manifests.pop(id(obj))
            if (kind := by_type.get(_api_version_and_kind(obj))) is None:
                version = obj["apiVersion"]
                advice = use_kubectl_hint([version]) if version in aggregated else remedy
                loaded.problems.append(_unknown_type_error(source, [*KINDS, *kinds], advice))
                continue
            obj = custom_object(kind, obj)
            loaded.manifests[id(obj)] = source
        objects.append(obj)
    loaded.objects[:] = objects


def custom_object(kind: CustomKind, manifest: dict[str, Any]) -> ParsedObject:
    """Converts the manifest of a custom object, whose metadata has been validated, to a ParsedObject."""
    metadata = decode(meta.ObjectMeta, manifest.get("metadata") or {}, strict=False).message
    content = {key: value for key, value in manifest.items() if key not in ("apiVersion", "kind", "metadata")}
    return ParsedObject(kind, metadata, content)


def _api_version_and_kind(manifest: dict[str, Any]) -> tuple[str, str]:
    return manifest["apiVersion"], manifest["kind"]


def _unknown_type_error(source: ManifestObject, kinds: Sequence[Kind], remedy: str) -> str:
    """Returns the error for a manifest whose type is not served, with a suggestion if there is one."""
    api_version, name = _api_version_and_kind(source.data)
    group = api_version.partition("/")[0]
    same_name_kinds = [kind for kind in kinds if kind.kind == name]
    groups = {kind.group.removesuffix(".k8s.io"): kind.group for kind in same_name_kinds if kind.group}
    # The suffix ".k8s.io" is ignored: it is so common that it would make all groups look similar.
    if (near_group := nearest(group.removesuffix(".k8s.io"), list(groups))) is not None:
        versions = {kind.api_version: None for kind in same_name_kinds if kind.group == groups[near_group]}
        return str(source.problem(("apiVersion",), f"{name} is in {' or '.join(versions)}"))
    same_group_kinds = [kind for kind in kinds if kind.group == group]
    by_word = {
        word: kind.kind for kind in same_group_kinds for word in (*kind.short_names, kind.plural, kind.kind)
    }
    if (near := nearest(name, list(by_word))) is not None:
        return str(source.problem(("kind",), f'unknown kind "{name}", did you mean "{by_word[near]}"?'))
    if any(kind.is_built_in for kind in same_group_kinds):
        return str(source.problem(("kind",), f'unknown kind "{name}" (see orchestra api-resources)'))
    return str(source.problem(("kind",), f'unknown kind "{name}" in {api_version}: {remedy}'))
