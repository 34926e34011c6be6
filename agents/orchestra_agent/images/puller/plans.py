"""Works out what an image consists of, from its manifest and its config. Pure."""

import re
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from orchestra.images.oci import media_types
from orchestra.images.oci.digests import check_digest, digest_of
from orchestra.images.oci.documents import load_object, member, members, string_map
from orchestra.images.oci.errors import FormatError
from orchestra.images.oci.manifests import MANIFEST_BYTES_MAX, Descriptor, Manifest
from orchestra.images.oci.platforms import Platform
from orchestra_agent.images.contract import ImageConfig
from orchestra_agent.images.puller.limits import LAYER_BYTES_MAX, LAYERS_MAX

# The config is limited, because the agent keeps it in memory.
_CONFIG_BYTES_MAX: Final = 1 << 20
_MEMBERS: Final = (
    "os rootfs diff_ids config Entrypoint Cmd Env WorkingDir User StopSignal Volumes ExposedPorts Labels"
)
_NAMES: Final = {name.lower(): name for name in _MEMBERS.split()}
_SURROGATE: Final = re.compile("[\ud800-\udfff]")


def hex_of(digest: str) -> str:
    """Returns the hexadecimal part of a digest, which serves as a file name."""
    return digest.partition(":")[2]


class Layer(NamedTuple):
    """One layer of an image."""

    # The compressed archive, as the manifest describes it.
    blob: Descriptor
    # The digest of the uncompressed archive.
    diff_id: str

    @property
    def key(self) -> str:
        """The name of the layer's folder."""
        return hex_of(self.diff_id)

    @property
    def download(self) -> str:
        """The file name of the layer's unfinished download.

        It depends on both digests and the size, so an image that lies about one of them gets another file.
        """
        return hex_of(digest_of(f"{self.diff_id} {self.blob.digest} {self.blob.size}".encode()))


class Plan(NamedTuple):
    """An image that is to be pulled: its id, its layers and how to run it."""

    id: str
    # The layers, the base first.
    layers: tuple[Layer, ...]
    config: ImageConfig

    @property
    def key(self) -> str:
        """The name of the image's folders in records/ and flat/."""
        return hex_of(digest_of(self.id.encode()))

    @property
    def parts(self) -> list[str]:
        """The names of all files and folders that the image may have on the disk."""
        names = ((each.key, each.download, hex_of(each.blob.digest)) for each in self.layers)
        return [self.key, *(name for each in names for name in each)]


def _layers_of(manifest: Manifest) -> list[Descriptor]:
    """As containerd does, it passes over what a manifest lists among its layers and is none."""
    return [each for each in manifest.layers if each.media_type.startswith(media_types.LAYER_FAMILIES)]


def _folded(document: Mapping[str, Any]) -> dict[str, Any]:
    """Spells the names of a config's members as the specification does. Go reads them in any case."""
    return {_NAMES.get(name.lower(), name): value for name, value in document.items()}


def _text(value: str) -> str:
    """Replaces each half of a surrogate pair, as Go does."""
    return _SURROGATE.sub("\ufffd", value)


def _texts(document: Mapping[str, Any], key: str) -> tuple[str, ...]:
    """Returns a list of strings, in which Go reads null as an empty one."""
    items = ["" if each is None else each for each in member(document, key, list)]
    return tuple(map(_text, members({key: items}, key, str)))


def check_manifest(manifest: Manifest) -> None:
    """Raises FormatError if a manifest describes something that no node can run."""
    if manifest.config.media_type not in (*media_types.CONFIGS, "application/octet-stream"):
        raise FormatError(f"it is not a container image, but {manifest.config.media_type!r:.100}")
    layers = _layers_of(manifest)
    if len(layers) > LAYERS_MAX:
        raise FormatError(f"the image has {len(layers)} layers; the limit is {LAYERS_MAX}")
    for layer in layers:
        if not media_types.is_layer(layer.media_type):
            raise FormatError(f"layers of type {layer.media_type!r:.100} are not supported")
        if layer.size > LAYER_BYTES_MAX:
            raise FormatError(f"a layer is larger than {LAYER_BYTES_MAX >> 30} GiB")


def plan_of(image_id: str, manifest: Manifest, config: bytes, platform: Platform) -> Plan:
    """Checks an image's config against its manifest, and returns the plan for it. Raises: FormatError."""
    valid = config.decode(errors="replace").encode()
    document = _folded(load_object(valid, "the image's config", MANIFEST_BYTES_MAX))
    # Only the operating system is checked: many images name a wrong architecture, and a node may emulate
    # others.
    if member(document, "os", str).lower() not in ("", platform.os):
        raise FormatError(f"the image is built for {document['os']!r:.50}, and not for {platform.os}")
    rootfs = _folded(member(document, "rootfs", dict))
    blobs = _layers_of(manifest)
    diff_ids = [check_digest(each) for each in member(rootfs, "diff_ids", list)]
    if len(diff_ids) != len(blobs):
        others = {each.media_type for each in manifest.layers} - {each.media_type for each in blobs}
        hint = f": {min(others)!r:.100} is no type of a layer" if others else ""
        raise FormatError(f"the image has {len(blobs)} layers, but {len(diff_ids)} diff ids{hint}")
    # overlayfs takes no directory twice. The upper occurrence of a layer hides the lower one.
    layers = map(Layer, blobs, diff_ids)
    distinct = tuple(each for at, each in enumerate(layers) if each.diff_id not in diff_ids[at + 1 :])
    given = _folded(member(document, "config", dict))
    run = ImageConfig(
        entrypoint=_texts(given, "Entrypoint"),
        cmd=_texts(given, "Cmd"),
        env=_texts(given, "Env"),
        working_dir=_text(member(given, "WorkingDir", str)),
        user=_text(member(given, "User", str)),
        stop_signal=_text(member(given, "StopSignal", str)),
        volumes=tuple(map(_text, member(given, "Volumes", dict))),
        exposed_ports=tuple(member(given, "ExposedPorts", dict)),
        labels=string_map(given, "Labels"),
    )
    if len(repr(run)) > _CONFIG_BYTES_MAX:
        raise FormatError(f"the image's command, variables and labels exceed {_CONFIG_BYTES_MAX} bytes")
    texts = (*run.entrypoint, *run.cmd, *run.env, *run.volumes, run.working_dir, run.user, run.stop_signal)
    if any("\0" in each for each in texts):
        raise FormatError("the image's config has a NUL")
    return Plan(image_id, distinct, run)
