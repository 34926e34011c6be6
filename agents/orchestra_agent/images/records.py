"""What the agent knows about one image, in memory and in its folder below records/."""

import json
import os
from pathlib import Path
from typing import Any, Final

from orchestra.images.oci.references import parse_reference
from orchestra_agent.images.contract import Image, ImageConfig
from orchestra_agent.images.layout import FACTS

_USE: Final = "use.json"
_SECRETS_MAX: Final = 100


class Record:
    """One image with its names, its last use and its pull secrets, as read from its folder.

    Raises: OSError, ValueError, KeyError or TypeError for a damaged folder.
    """

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        facts = json.loads((folder / FACTS).read_bytes())
        given = dict(facts["config"]).items()
        config: dict[str, Any] = {key: tuple(each) if isinstance(each, list) else each for key, each in given}
        layers = tuple(str(folder.parents[1] / each) for each in facts["layers"])
        if not all(map(os.path.isdir, layers)):
            raise FileNotFoundError("a layer is missing")
        self.image = Image(facts["id"], layers, ImageConfig(**config), facts["size_bytes"])
        # The names of the image's folders and blobs.
        self.parts: list[str] = facts["parts"]
        use = json.loads((folder / _USE).read_bytes()) if (folder / _USE).exists() else {}
        # The image's names, each with the number of the pull that found this image under it. If several
        # images claim a name, the highest number wins.
        self.names: dict[str, int] = dict(use["names"]) if use else {}
        self.used_ns = int(use["used_ns"]) if use else 0
        # The digests of the pull secrets with which the registry gave this image out; "" if it needed none.
        self.secrets: list[str] = list(use["secrets"]) if use else []

    def admit(self, secret: str) -> None:
        """Records that the registry has given the image to a pod with this secret."""
        if secret not in self.secrets and "" not in self.secrets:
            self.secrets = [secret, *self.secrets[: _SECRETS_MAX - 1]]

    def full_name(self, name: str) -> str:
        """Returns a name in its full form, such as docker.io/library/nginx:1 for nginx:1.

        The name of an image from the masters stays as it is.
        """
        return str(parse_reference(name).qualified()) if parse_reference(self.image.id).host else name

    def save(self) -> None:
        """Writes the names, the time of last use and the secrets to the folder. Raises: OSError."""
        partial = self.folder / f"{_USE}.partial"
        with partial.open("w") as file:
            json.dump({"names": dict(self.names), "used_ns": self.used_ns, "secrets": self.secrets}, file)
            # The first version needs no fsync, because it is synced with its folder.
            if (self.folder / _USE).exists():
                file.flush()
                os.fsync(file.fileno())
        partial.replace(self.folder / _USE)
