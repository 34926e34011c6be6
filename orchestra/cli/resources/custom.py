"""Gives the custom objects of manifests their kinds, from definitions beside them or from the master."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, cast

from orchestra.base.errors import NotSupported
from orchestra.cli.resources.arguments import aggregated_versions, only_kubectl
from orchestra.cli.resources.files import Loaded, load
from orchestra.cli.session import Session
from orchestra.objects.codec import decode
from orchestra.objects.codec.suggestions import nearest
from orchestra.objects.kinds import CUSTOM_RESOURCE_DEFINITION, KINDS, Kind, kind_of
from orchestra.objects.kinds.served import CustomKind, ParsedObject
from orchestra.objects.manifests import ManifestObject
from orchestra.objects.network import gateways
from orchestra.pb import api_v1_custom_pb2 as api
from orchestra.pb import meta

if TYPE_CHECKING:
    from orchestra.pb import apiextensions


class DefinedKind(CustomKind):
    """A version of a kind as a definition among the manifests has it. The master may not know it yet."""

    def __init__(self, definition: "apiextensions.CustomResourceDefinition", version: Any) -> None:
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
                subresources=["status"] * version.subresources.HasField("status"),
            )
        )
        self.props = version.schema.openAPIV3Schema


async def load_all(session: Session, names: Sequence[str], **how: Any) -> Loaded:
    """Loads manifests as `load` does. If they have custom objects, it asks the master for its kinds."""
    loaded = load(names, recursive=getattr(session.options, "recursive", False), custom=True, **how)
    if wanted := {_type(obj) for obj in loaded.objects if isinstance(obj, dict)}:
        aggregated: Sequence[str] = ()
        kinds = defined_kinds(loaded)
        remedy = "apply its CustomResourceDefinition first"
        if loaded.by_name or wanted - {(kind.api_version, kind.kind) for kind in kinds}:
            try:
                served = await session.custom_kinds()
                # A verb that only names objects does not apply the definitions.
                kinds = [*served, *kinds] if loaded.by_name else [*kinds, *served]
            except NotSupported as error:
                remedy = error.message
        if wanted - {(kind.api_version, kind.kind) for kind in kinds}:
            aggregated = await aggregated_versions(session)
        resolve(loaded, kinds, remedy, aggregated)
    return loaded


def defined_kinds(loaded: Loaded) -> list[CustomKind]:
    """The served versions of the definitions among the manifests."""
    return [
        DefinedKind(obj, version)
        for obj in cast("list[Any]", loaded.objects)
        if not isinstance(obj, dict) and kind_of(obj) is CUSTOM_RESOURCE_DEFINITION
        for version in obj.spec.versions
        if version.served
    ]


def resolve(loaded: Loaded, kinds: Sequence[CustomKind], remedy: str, aggregated: Sequence[str] = ()) -> None:
    """Replaces each custom object, a plain JSON value, by a ParsedObject or by a mistake.

    remedy: what to do about a kind that is none of `kinds`. aggregated: the API versions of other servers.
    """
    by_type = {(kind.api_version, kind.kind): kind for kind in reversed(kinds)}
    objects = []
    for obj in loaded.objects:
        if isinstance(obj, dict):
            found = loaded.found.pop(id(obj))
            if (kind := by_type.get(_type(obj))) is None:
                version = obj["apiVersion"]
                said = only_kubectl([version]) if version in aggregated else remedy
                loaded.problems.append(_unknown_type(found, [*KINDS, *kinds], said))
                continue
            obj = custom_object(kind, obj)
            loaded.found[id(obj)] = found
        objects.append(obj)
    loaded.objects[:] = objects


def custom_object(kind: CustomKind, manifest: dict[str, Any]) -> ParsedObject:
    """The object of a manifest whose metadata is correct."""
    metadata = decode(meta.ObjectMeta, manifest.get("metadata") or {}, strict=False).message
    content = {key: value for key, value in manifest.items() if key not in ("apiVersion", "kind", "metadata")}
    return ParsedObject(kind, metadata, content)


def _type(manifest: dict[str, Any]) -> tuple[str, str]:
    return manifest["apiVersion"], manifest["kind"]


def _unknown_type(found: ManifestObject, kinds: Sequence[Kind], remedy: str) -> str:
    """The line for a manifest whose type is not served, with what is near it."""
    api_version, name = _type(found.data)
    group = api_version.partition("/")[0]
    namesakes = [kind for kind in kinds if kind.kind == name]
    groups = {kind.group.removesuffix(".k8s.io"): kind.group for kind in namesakes if kind.group}
    # That end is common to so many groups that it would make them all alike.
    if (near_group := nearest(group.removesuffix(".k8s.io"), list(groups))) is not None:
        versions = {kind.api_version: None for kind in namesakes if kind.group == groups[near_group]}
        return str(found.problem(("apiVersion",), f"{name} is in {' or '.join(versions)}"))
    neighbours = [kind for kind in kinds if kind.group == group]
    by_word = {word: kind.kind for kind in neighbours for word in (*kind.short_names, kind.plural, kind.kind)}
    if (near := nearest(name, list(by_word))) is not None:
        return str(found.problem(("kind",), f'unknown kind "{name}", did you mean "{by_word[near]}"?'))
    if any(kind.is_built_in for kind in neighbours):
        return str(found.problem(("kind",), f'unknown kind "{name}" (see orchestra api-resources)'))
    if group == gateways.GROUP and not neighbours:
        remedy = f"install the Gateway API first: {gateways.INSTALL_COMMAND}"
    return str(found.problem(("kind",), f'unknown kind "{name}" in {api_version}: {remedy}'))
