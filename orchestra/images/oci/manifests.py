"""Parses image manifests and indexes, of the OCI image specification and of Docker's schema 2.

It also chooses the image of an index that a node should run. For an image without a base image, the choice
depends on the node's Python and C library as well as on the platform.
"""

from collections.abc import Mapping
from types import MappingProxyType
from typing import Any, Final, NamedTuple

from orchestra.images.oci import labels, media_types
from orchestra.images.oci.digests import check_digest
from orchestra.images.oci.documents import load_object, member, members, string_map
from orchestra.images.oci.errors import FormatError
from orchestra.images.oci.platforms import Platform
from orchestra.images.oci.targets import NodeTarget

# Source: the OCI distribution specification, "Pushing Manifests".
MANIFEST_BYTES_MAX: Final = 4 << 20
DESCRIPTORS_MAX: Final = 1000
_NO_ANNOTATIONS: Final[Mapping[str, str]] = MappingProxyType({})


class Descriptor(NamedTuple):
    """A pointer to a blob or a manifest, by digest."""

    media_type: str
    digest: str
    size: int
    platform: Platform | None = None
    annotations: Mapping[str, str] = _NO_ANNOTATIONS
    artifact_type: str = ""
    # Other places from which the content can be downloaded.
    urls: tuple[str, ...] = ()

    def document(self) -> dict[str, Any]:
        """Returns the descriptor in its JSON form, ready for json.dumps."""
        platform = self.platform._asdict() if self.platform else {}
        optional = {
            "platform": {key: part for key, part in platform.items() if part},
            "annotations": dict(self.annotations),
            "artifactType": self.artifact_type,
            "urls": list(self.urls),
        }
        required = {"mediaType": self.media_type, "digest": self.digest, "size": self.size}
        return required | {key: value for key, value in optional.items() if value}

    @property
    def target(self) -> NodeTarget | None:
        """The platform, Python and C library that the image needs; None if it names no platform."""
        if self.platform is None:
            return None
        return NodeTarget.from_labels(self.platform.normalized(), self.annotations)


class Manifest(NamedTuple):
    """An image for one platform, or an artifact."""

    media_type: str
    config: Descriptor
    layers: tuple[Descriptor, ...]
    subject: Descriptor | None = None
    artifact_type: str = ""
    annotations: Mapping[str, str] = _NO_ANNOTATIONS


class Index(NamedTuple):
    """A list of manifests, usually one for each platform."""

    media_type: str
    manifests: tuple[Descriptor, ...]
    subject: Descriptor | None = None
    artifact_type: str = ""
    annotations: Mapping[str, str] = _NO_ANNOTATIONS

    def choose(self, platform: Platform, node: NodeTarget | None = None) -> Descriptor:
        """Returns the manifest that suits a platform best. A manifest without a platform is the last choice.

        `node` describes the node's Python and C library. An image without a base image uses them, so it is
        chosen only if the node has the right Python version, and the right C library in a new enough version.

        Raises: FormatError.
        """
        for wanted in (*platform.compatible_platforms(), None):
            for each in self.manifests:
                is_known = each.media_type in media_types.MANIFESTS + media_types.INDEXES
                needed = each.target
                is_for_platform = is_known and (needed.platform if needed else None) == wanted
                if is_for_platform and (not node or not needed or node.satisfies(needed)):
                    return each
        offered = {each.target for each in self.manifests if each.target}
        # Docker's BuildKit lists attestations, which are not images, with the platform unknown/unknown.
        names = sorted({str(each) for each in offered} - {"unknown/unknown"})
        requested = node if node and any(each.python or each.libc for each in offered) else platform
        message = f"the image is not built for {requested}; it has: {', '.join(names):.300}"
        # `orchestra push` sets this annotation if the user named no platforms, so that it built only for the
        # nodes that existed then. This node may have joined since.
        if self.annotations.get(labels.BUILT_FOR) == labels.NODES:
            message += ". Run `orchestra push` again: it builds for the nodes that the cluster has now"
        raise FormatError(message)


def parse_manifest(data: bytes, content_type: str = "") -> Manifest | Index:
    """Parses a manifest or an index. `content_type` is used if the document names no media type.

    Raises: FormatError.
    """
    document = load_object(data, what="the manifest", bytes_max=MANIFEST_BYTES_MAX)
    try:
        return _parse(document, content_type)
    except FormatError as error:
        raise FormatError(f"invalid manifest: {error}") from None


def _parse(document: dict[str, Any], content_type: str) -> Manifest | Index:
    if member(document, "schemaVersion", int) != 2:
        raise FormatError("its schemaVersion is not 2: push the image again with a current tool")
    is_index = "manifests" in document
    # A document that is both could be read in two ways, so that one digest would mean two images.
    if is_index and (document.get("layers") or document.get("config")):
        raise FormatError("it is both an index and an image")
    allowed_types = media_types.INDEXES if is_index else media_types.MANIFESTS
    media_type = member(document, "mediaType", str) or (
        content_type if content_type in allowed_types else allowed_types[0]
    )
    if media_type not in allowed_types:
        raise FormatError(f"its mediaType is {media_type!r:.100}, and not {' or '.join(allowed_types)}")
    listed = members(document, "manifests" if is_index else "layers", dict)
    if len(listed) > DESCRIPTORS_MAX:
        raise FormatError(f"it has more than {DESCRIPTORS_MAX} entries")
    parts = tuple(map(parse_descriptor, listed))
    subject = member(document, "subject", dict)
    common_fields = (
        parse_descriptor(subject) if subject else None,
        member(document, "artifactType", str),
        string_map(document, "annotations"),
    )
    if is_index:
        return Index(media_type, parts, *common_fields)
    if not (config := member(document, "config", dict)):
        raise FormatError("it has no config")
    return Manifest(media_type, parse_descriptor(config), parts, *common_fields)


def parse_descriptor(document: Mapping[str, Any]) -> Descriptor:
    """Parses the JSON form of a descriptor. Raises: FormatError."""
    size = member(document, "size", int)
    if not 0 <= size < 1 << 63:
        raise FormatError("a size is out of range")
    platform = member(document, "platform", dict)
    return Descriptor(
        member(document, "mediaType", str),
        check_digest(document.get("digest")),
        size,
        Platform(*(member(platform, key, str) for key in Platform._fields)) if platform else None,
        string_map(document, "annotations"),
        member(document, "artifactType", str),
        members(document, "urls", str),
    )
