"""What the plugin and the forwarder need to know of one cluster, in a file that only its user reads."""

import json
import os
import zlib
from typing import Final, NamedTuple

from orchestra.base.errors import OrchestraError

FOLDER: Final = "~/.orchestra/kubeconfig"
HOST: Final = "127.0.0.1"
# A client asks for its credentials again after this time, and so starts a forwarder that has died.
RENEWAL_SECONDS: Final = 60


class Profile(NamedTuple):
    """A cluster's masters, and a user's credentials there. Certificates and keys are PEM."""

    masters: list[str]
    # The forwarder's port, or 0 if clients call a master themselves.
    port: int = 0
    token: str = ""
    certificate: str = ""
    key: str = ""
    # Clients run a plugin only for a server with TLS. For an open cluster the forwarder speaks it with these.
    own_certificate: str = ""
    own_key: str = ""


def load_profile(path: str) -> Profile:
    """Reads a profile. Raises: OrchestraError."""
    try:
        with open(path, "rb") as file:
            found = json.load(file)
        return Profile(**{key: found[key] for key in Profile._fields if key in found})
    except (OSError, ValueError, TypeError) as error:
        why = error.strerror if isinstance(error, OSError) else "it is damaged"
        raise OrchestraError(f"cannot read {path}: {why}: run `orchestra config kubeconfig` again") from None


def greeting(path: str) -> bytes:
    """Returns the line by which a plugin and the forwarder of a profile know each other."""
    return b"orchestra forwarder %08x\n" % zlib.crc32(os.fsencode(path))
