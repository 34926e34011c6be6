"""Finds a registry's credentials in Docker's config.json, which is also the format of pull secrets."""

import base64
import os
from collections.abc import Callable, Mapping
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any, Final, TypeVar

from orchestra.images.distribution.endpoints import Login
from orchestra.images.oci.documents import load_object, member, string_map
from orchestra.images.oci.errors import FormatError
from orchestra.images.oci.references import DOCKER_HUB

T = TypeVar("T")
DOCKER_HUB_SERVER: Final = "registry-1.docker.io"
_BYTES_MAX: Final = 1 << 20
# The most credentials that are returned for one repository.
_LOGINS_MAX: Final = 5


def canonical_host(host: str) -> str:
    """Returns a registry's host in lower case. The aliases of Docker Hub become "docker.io"."""
    return DOCKER_HUB if host.lower() in ("index.docker.io", DOCKER_HUB_SERVER) else host.lower()


def login_of(entry: Mapping[str, Any]) -> Login:
    """Parses one entry of credentials. Raises: FormatError, which never contains the secret."""
    username = member(entry, "username", str)
    password = member(entry, "password", str)
    if encoded := member(entry, "auth", str):
        try:
            username, password = base64.b64decode(encoded + "==").decode().split(":", 1)
        except ValueError:
            raise FormatError("'auth' has to be USER:PASSWORD in base64") from None
    identity = member(entry, "identitytoken", str) or member(entry, "identity_token", str)
    return Login(username, password, identity, member(entry, "registrytoken", str))


def _parse_config(config: bytes) -> dict[str, Any]:
    """Parses a JSON object. Raises: FormatError, with a message such as "it is larger than 1048576 bytes"."""
    return load_object(config, what="it", bytes_max=_BYTES_MAX)


def logins_in(config: bytes, host: str, repository: str) -> list[Login]:
    """Returns the credentials in `config` that match a repository, the most specific first.

    `config` is the content of a config.json or of the older .dockercfg.

    Raises: FormatError.
    """
    document = _parse_config(config)
    entries = member(document, "auths", dict) or document
    keys = [key for key in entries if _matches(key, canonical_host(host), repository)]
    logins = (login_of(member(entries, key, dict)) for key in sorted(keys, key=_split, reverse=True))
    return [login for login in logins if any(login)][:_LOGINS_MAX]


def user_logins(host: str, repository: str) -> list[Login]:
    """Returns the matching credentials that `docker login` has saved for this user. Raises: FormatError."""
    return _read_user_config(lambda config: logins_in(config, host, repository))


def user_credential_helper(host: str) -> str:
    """Returns the name of this user's credential helper for a registry, or "". Raises: FormatError."""

    def helper_in(config: bytes) -> str:
        document = _parse_config(config)
        by_host = {_split(key)[0]: name for key, name in string_map(document, "credHelpers").items()}
        return by_host.get(canonical_host(host), member(document, "credsStore", str))

    return _read_user_config(helper_in)


def _read_user_config(parse: Callable[[bytes], T]) -> T:
    """Parses this user's config.json. A missing or empty file has no settings."""
    path = Path(os.environ.get("DOCKER_CONFIG") or os.path.expanduser("~/.docker"), "config.json")
    try:
        return parse(path.read_bytes() or b"{}")
    except FileNotFoundError:
        return parse(b"{}")
    except (OSError, FormatError) as error:
        raise FormatError(f"cannot use {path}: {getattr(error, 'strerror', error)}") from None


def _split(key: str) -> tuple[str, str]:
    """Splits the key of an entry into its host and its path, which is empty or ends in a slash."""
    host, _, path = (key.split("://")[-1].rstrip("/") + "/").partition("/")
    # An API version at the start of the path, as in https://index.docker.io/v1/, is not part of a repository.
    return canonical_host(host), path[3:] if path.startswith(("v1/", "v2/")) else path


def _matches(key: str, host: str, repository: str) -> bool:
    """Whether the key of an entry applies to a repository.

    As in Kubernetes, `*` matches within one label of the host, and a path matches as a prefix.
    """
    pattern, path = _split(key)
    # The port becomes a label of its own, so that a wildcard in the host does not match it.
    wanted, labels = (each.replace(":", ".:").split(".") for each in (pattern, host))
    is_host = pattern == host or (len(wanted) == len(labels) and all(map(fnmatchcase, labels, wanted)))
    return is_host and f"{repository}/".startswith(path)
