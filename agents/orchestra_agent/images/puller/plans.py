"""Validates an OCI image's manifest and config, and derives from them the `PullPlan`: what to download.

The config is parsed as leniently as by Go's encoding/json, so that every image that containerd accepts is
accepted.
"""

import re
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from orchestra.images.oci import media_types
from orchestra.images.oci.digests import check_digest, digest_of
from orchestra.images.oci.documents import load_object, member, members, string_map
from orchestra.images.oci.errors import FormatError
from orchestra.images.oci.manifests import MANIFEST_BYTES_MAX, Descriptor, Manifest
from orchestra.images.oci.platforms import Platform
from orchestra_agent.images.contract import ImageConfig, ImageHealthCheck
from orchestra_agent.images.puller.limits import LAYER_BYTES_MAX, LAYERS_MAX

# The limit for the parts of the config that the agent keeps in memory.
_CONFIG_BYTES_MAX: Final = 1 << 20
# The JSON keys whose case `_normalize_keys` corrects.
_CONFIG_KEYS: Final = (
    "os rootfs diff_ids config Entrypoint Cmd Env WorkingDir User StopSignal Volumes ExposedPorts Labels "
    "Healthcheck Shell Test Interval Timeout StartPeriod StartInterval Retries"
)
_CONFIG_KEYS_BY_LOWERCASE: Final = {name.lower(): name for name in _CONFIG_KEYS.split()}
_SURROGATE: Final = re.compile("[\ud800-\udfff]")


def hex_of(digest: str) -> str:
    """Returns the hexadecimal part of a digest, which serves as a file name."""
    return digest.partition(":")[2]


class ImageLayer(NamedTuple):
    # The compressed archive, as the manifest describes it.
    blob: Descriptor
    # The digest of the uncompressed archive.
    diff_id: str

    @property
    def key(self) -> str:
        """The name of the layer's folder."""
        return hex_of(self.diff_id)

    @property
    def download_name(self) -> str:
        """The file name of the layer's unfinished download.

        It is a hash of both digests and the size. So a malicious image that declares another image's digest,
        with a wrong size or diff id, cannot write into that image's download.
        """
        return hex_of(digest_of(f"{self.diff_id} {self.blob.digest} {self.blob.size}".encode()))


class PullPlan(NamedTuple):
    """An image that is to be pulled: its id, its layers and how to run it."""

    # The id has the form REPOSITORY@DIGEST.
    id: str
    # The layers, the base first.
    layers: tuple[ImageLayer, ...]
    config: ImageConfig
    health_check: ImageHealthCheck

    @property
    def key(self) -> str:
        """The name of the folder on the node that holds this image's metadata, but not its layers."""
        return hex_of(digest_of(self.id.encode()))

    @property
    def parts(self) -> list[str]:
        """The names, without directories, of all files and folders that a pull of this image may create.

        Garbage collection keeps the files and folders with these names while the pull or the image exists.
        """
        names = ((each.key, each.download_name, hex_of(each.blob.digest)) for each in self.layers)
        return [self.key, *(name for each in names for name in each)]


def _layers_of(manifest: Manifest) -> list[Descriptor]:
    """Returns the manifest's layers. Like containerd, it skips entries whose media type is not a layer's.

    Layers in an unsupported archive format are included, so that `check_manifest` can reject them.
    """
    return [each for each in manifest.layers if each.media_type.startswith(media_types.LAYER_PREFIXES)]


def _normalize_keys(document: Mapping[str, Any]) -> dict[str, Any]:
    """Returns a JSON object with its keys in the specification's case. Go matches keys case-insensitively."""
    return {_CONFIG_KEYS_BY_LOWERCASE.get(name.lower(), name): value for name, value in document.items()}


def _replace_surrogates(value: str) -> str:
    """Replaces unpaired UTF-16 surrogates with U+FFFD, as Go does."""
    return _SURROGATE.sub("\ufffd", value)


def _string_list(document: Mapping[str, Any], key: str) -> tuple[str, ...]:
    """Returns the list of strings at `key`. As in Go, a null item becomes an empty string."""
    items = ["" if each is None else each for each in member(document, key, list)]
    return tuple(map(_replace_surrogates, members({key: items}, key, str)))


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


def make_pull_plan(image_id: str, manifest: Manifest, config: bytes, platform: Platform) -> PullPlan:
    """Checks an image's config against its manifest, and returns the plan for it. Raises: FormatError."""
    valid_utf8 = config.decode(errors="replace").encode()
    parsed = load_object(valid_utf8, what="the image's config", bytes_max=MANIFEST_BYTES_MAX)
    document = _normalize_keys(parsed)
    # Only the operating system is checked: many images name a wrong architecture, and a node may emulate
    # others.
    if member(document, "os", str).lower() not in ("", platform.os):
        raise FormatError(f"the image is built for {document['os']!r:.50}, and not for {platform.os}")
    rootfs = _normalize_keys(member(document, "rootfs", dict))
    blobs = _layers_of(manifest)
    diff_ids = [check_digest(each) for each in member(rootfs, "diff_ids", list)]
    if len(diff_ids) != len(blobs):
        others = {each.media_type for each in manifest.layers} - {each.media_type for each in blobs}
        hint = f": {min(others)!r:.100} is no type of a layer" if others else ""
        raise FormatError(f"the image has {len(blobs)} layers, but {len(diff_ids)} diff ids{hint}")
    # An image may repeat a layer, but overlayfs rejects the same directory twice. Keep only the last
    # occurrence, whose files cover those of the earlier ones: the layers A, B, A become B, A.
    layers = map(ImageLayer, blobs, diff_ids)
    distinct = tuple(each for index, each in enumerate(layers) if each.diff_id not in diff_ids[index + 1 :])
    section = _normalize_keys(member(document, "config", dict))
    image_config = ImageConfig(
        entrypoint=_string_list(section, "Entrypoint"),
        cmd=_string_list(section, "Cmd"),
        env=_string_list(section, "Env"),
        working_dir=_replace_surrogates(member(section, "WorkingDir", str)),
        user=_replace_surrogates(member(section, "User", str)),
        stop_signal=_replace_surrogates(member(section, "StopSignal", str)),
        volumes=tuple(map(_replace_surrogates, member(section, "Volumes", dict))),
        exposed_ports=tuple(member(section, "ExposedPorts", dict)),
        labels=string_map(section, "Labels"),
    )
    if len(repr(image_config)) > _CONFIG_BYTES_MAX:
        raise FormatError(f"the image's command, variables and labels exceed {_CONFIG_BYTES_MAX} bytes")
    texts = (
        *image_config.entrypoint,
        *image_config.cmd,
        *image_config.env,
        *image_config.volumes,
        image_config.working_dir,
        image_config.user,
        image_config.stop_signal,
    )
    if any("\0" in each for each in texts):
        raise FormatError("the image's config has a NUL")
    return PullPlan(image_id, distinct, image_config, _health_check(section))


def _health_check(section: Mapping[str, Any]) -> ImageHealthCheck:
    """Reads Docker's additions to the config's `config` section.

    A malformed one counts as absent, because containerd would run the image without reading it.
    """
    try:
        check = _normalize_keys(member(section, "Healthcheck", dict))
        found = ImageHealthCheck(
            test=_string_list(check, "Test"),
            shell=_string_list(section, "Shell"),
            interval_ns=member(check, "Interval", int),
            timeout_ns=member(check, "Timeout", int),
            start_period_ns=member(check, "StartPeriod", int),
            start_interval_ns=member(check, "StartInterval", int),
            retries=member(check, "Retries", int),
        )
    except FormatError:
        return ImageHealthCheck()
    return found if len(repr(found)) <= _CONFIG_BYTES_MAX else ImageHealthCheck()
