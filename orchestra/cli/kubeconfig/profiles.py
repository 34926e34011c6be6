"""Reads and writes profiles: JSON files with one cluster's addresses and a user's credentials.

`orchestra config kubeconfig` writes a profile. The credential plugin and the forwarder read it.
"""

import contextlib
import json
import os
import zlib
from typing import Final, NamedTuple

from orchestra.base.errors import OrchestraError

FOLDER: Final = "~/.orchestra/kubeconfig"
FORWARDER_ADDRESS: Final = "127.0.0.1"
# The plugin tells its client, such as kubectl, to cache the credentials for this long. The client then runs
# the plugin again, and the plugin restarts the forwarder if that has died.
RENEWAL_SECONDS: Final = 60


class Profile(NamedTuple):
    """A cluster's masters, and a user's credentials.

    The field names are the keys of the JSON file. Certificates and private keys are in PEM format.
    """

    # The masters' addresses, as HOST:PORT.
    masters: list[str]
    # The forwarder's port, or 0 if clients connect to a master directly.
    port: int = 0
    token: str = ""
    certificate: str = ""
    key: str = ""
    # The certificate and key with which the forwarder serves TLS, if the masters serve only plain HTTP. They
    # are needed because kubectl runs a credential plugin only for an https:// server.
    own_certificate: str = ""
    own_key: str = ""
    # The file with the tokens of `orchestra login`, which take the place of `token`.
    login_file: str = ""
    # With `login_file`: the cluster's CA certificates, which verify the master that renews the token.
    authorities: str = ""


def load_profile(path: str) -> Profile:
    """Reads a profile. Raises: OrchestraError."""
    try:
        with open(path, "rb") as file:
            found = json.load(file)
        return Profile(**{key: found[key] for key in Profile._fields if key in found})
    except (OSError, ValueError, TypeError) as error:
        why = error.strerror if isinstance(error, OSError) else "it is damaged"
        raise OrchestraError(f"cannot read {path}: {why}: run `orchestra config kubeconfig` again") from None


def saved_profiles() -> dict[str, Profile]:
    """Returns all of this user's profiles by their paths. Damaged ones are left out."""
    import glob

    found = {}
    for path in glob.glob(os.path.join(glob.escape(os.path.abspath(os.path.expanduser(FOLDER))), "*.json")):
        with contextlib.suppress(OrchestraError):
            found[path] = load_profile(path)
    return found


def save_profile(path: str, profile: Profile) -> None:
    """Writes a profile, in a file that only its owner can read. Raises: OrchestraError."""
    from pathlib import Path

    from orchestra.client.context_writing import write_file

    try:
        os.makedirs(os.path.dirname(path), 0o700, exist_ok=True)
        write_file(Path(path), json.dumps(profile._asdict()).encode(), is_secret=True)
    except OSError as error:
        raise OrchestraError(f"cannot write {path}: {error.strerror}") from error


def delete_profile(path: str) -> None:
    """Deletes a profile, its `clients_folder` and its forwarder's log.

    A running forwarder exits once it notices that its profile is gone. Raises: OrchestraError.
    """
    import shutil

    try:
        os.unlink(path)
    except OSError as error:
        raise OrchestraError(f"cannot remove {path}: {error.strerror}") from error
    shutil.rmtree(clients_folder(path), ignore_errors=True)
    # There is no log if no forwarder has run, and Windows cannot delete the log of a running forwarder.
    with contextlib.suppress(OSError):
        os.unlink(f"{path}.log")


def clients_folder(path: str) -> str:
    """The folder with an empty file for each client, such as kubectl, that has used a profile.

    Each file's name is the client's pid. An idle forwarder exits only after all these clients have exited.
    """
    return f"{path}.clients"


def greeting(path: str) -> bytes:
    """Returns the line that a plugin sends and its forwarder echoes, to confirm that they share a profile."""
    return b"orchestra forwarder %08x\n" % zlib.crc32(os.fsencode(path))
