"""The metadata of one image in the node's image store, in memory and on disk.

Each image has a folder below DATA_DIR/images/records, with two JSON files. The puller writes facts.json
(METADATA_FILE) once: the image's id, which is REPOSITORY@DIGEST, its config and its layers. The agent writes
use.json, and keeps updating it: the image's names, the time of its last use, the pull secrets that give
access to it, and its health check. That is not in facts.json, because images from earlier releases get it
later, and because these releases discard an image whose config has an unknown key.
"""

import json
import os
from collections.abc import Mapping
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any, Final

from orchestra.images.oci.references import parse_reference
from orchestra_agent.images.contract import ImageConfig, ImageHealthCheck, UnpackedImage
from orchestra_agent.images.layout import METADATA_FILE

_USAGE_FILE: Final = "use.json"
_SECRETS_MAX: Final = 100


def _with_tuples(fields: Mapping[str, object]) -> dict[str, Any]:
    """Returns a JSON object with tuples in place of its lists."""
    return {key: tuple(each) if isinstance(each, list) else each for key, each in dict(fields).items()}


class LocalImageRecord:
    """One image with its names, its last use and its pull secrets, as read from its folder.

    Raises: OSError, ValueError, KeyError or TypeError for a damaged folder.
    """

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        metadata = json.loads((folder / METADATA_FILE).read_bytes())
        config = _with_tuples(metadata["config"])
        # The stored paths of the layers are relative to DATA_DIR/images.
        layers = tuple(str(folder.parents[1] / each) for each in metadata["layers"])
        if not all(map(os.path.isdir, layers)):
            raise FileNotFoundError("a layer is missing")
        self.image = UnpackedImage(metadata["id"], layers, ImageConfig(**config), metadata["size_bytes"])
        # The names, without directories, of the files and folders that the pull of this image may have
        # created, such as its unpacked layers. The store's garbage collection keeps those.
        self.parts: list[str] = metadata["parts"]
        usage = json.loads((folder / _USAGE_FILE).read_bytes()) if (folder / _USAGE_FILE).exists() else {}
        # Maps each name of the image, such as a tag, to a number that is higher for a later pull. After a tag
        # has moved to a new image, two records on disk may list it. The one with the higher number owns it.
        self.names: dict[str, int] = dict(usage["names"]) if usage else {}
        # The time of the last use, in nanoseconds since the Unix epoch.
        self.used_ns = int(usage["used_ns"]) if usage else 0
        # The digests (hashes of the content) of the pull secrets that the registry has accepted for this
        # image, newest first. The entry "" means that the image was pulled without a pod's secret, so every
        # pod may use it.
        self.secrets: list[str] = list(usage["secrets"]) if usage else []
        if "health_check" in usage:
            self.set_health_check(usage["health_check"])

    def set_health_check(self, fields: Mapping[str, object]) -> None:
        """Sets the image's health check from the JSON form of an ImageHealthCheck."""
        self.image = replace(self.image, health_check=ImageHealthCheck(**_with_tuples(fields)))

    def add_accepted_secret(self, secret: str) -> None:
        """Records that the registry has accepted the pull secret with this digest; "" means no secret."""
        if secret not in self.secrets and "" not in self.secrets:
            self.secrets = [secret, *self.secrets[: _SECRETS_MAX - 1]]

    def full_name(self, name: str) -> str:
        """Returns a name of this image in its full form, such as docker.io/library/nginx:1 for nginx:1.

        The name is returned unchanged for an image from Orchestra's built-in registry. Such an image is
        recognized by its id, which has no registry host.
        """
        return str(parse_reference(name).qualified()) if parse_reference(self.image.id).host else name

    def save(self) -> None:
        """Writes use.json. Raises: OSError."""
        usage = {"names": dict(self.names), "used_ns": self.used_ns, "secrets": self.secrets}
        if self.image.health_check is not None:
            usage["health_check"] = asdict(self.image.health_check)
        partial = self.folder / f"{_USAGE_FILE}.partial"
        with partial.open("w") as file:
            json.dump(usage, file)
            # The first version needs no fsync: the store later syncs the whole folder of a new image.
            if (self.folder / _USAGE_FILE).exists():
                file.flush()
                os.fsync(file.fileno())
        partial.replace(self.folder / _USAGE_FILE)
