"""Reads the configuration file, which has a context for each cluster and user.

The file is $ORCHESTRA_CONFIG or ~/.orchestra/config.yaml:

    current-context: home
    contexts:
      home: {server: 10.0.0.5:7070, namespace: default, certificate-authority-data: …, token: …}
"""

import binascii
import os
import re
from collections.abc import Mapping
from typing import Any, NamedTuple

from orchestra.base.errors import OrchestraError
from orchestra.base.system.portability import open_to_read

# The keys of a context's PEM, in base64, in the order of its fields.
PEM_KEYS = ("certificate-authority-data", "client-certificate-data", "client-key-data")
_CONFIG_BYTES_MAX = 1 << 20
# A line of `KEY:` or `KEY: VALUE` with words that are strings in YAML if they are none of _NO_STRINGS. Each
# begins with a letter, or has a g-z where no number has one, or begins with an IPv4 address and a port.
_WORD = r"(?:[A-Za-z]|[0-9][\w.]*?[g-np-su-wyz]|[0-9]+(?:\.[0-9]+){3}:[0-9])(?:[\w+/=.,@:-]*[\w+/=])?"
_PLAIN_LINE = rf"(?a)((?:  ){{0,2}})({_WORD}):(?: ({_WORD}))?"
_KEY_MAX = 1000
_NO_STRINGS = ("null", "true", "false", "yes", "no", "on", "off", "y", "n")


class Context(NamedTuple):
    """A context of the file. Empty strings mean the defaults."""

    server: str = ""
    namespace: str = ""
    authorities: bytes = b""
    certificate: bytes = b""
    key: bytes = b""
    token: str = ""


class Config(NamedTuple):
    """The content of the configuration file."""

    path: str
    current: str = ""
    contexts: Mapping[str, Context] = {}


def config_path(environment: Mapping[str, str]) -> str:
    """The path of the configuration file, which need not exist."""
    return os.path.expanduser(environment.get("ORCHESTRA_CONFIG") or "~/.orchestra/config.yaml")


def load_config(environment: Mapping[str, str] = os.environ) -> Config:
    """Reads the configuration file; without one the configuration is empty.

    Raises: OrchestraError for a file that cannot be read or has another form.
    """
    path = config_path(environment)
    try:
        with open_to_read(path) as file:
            data = file.read(_CONFIG_BYTES_MAX + 1)
    except FileNotFoundError:
        return Config(path)
    except OSError as error:
        raise OrchestraError(f"cannot read the configuration {path}: {error.strerror}") from error
    if len(data) > _CONFIG_BYTES_MAX:
        raise OrchestraError(f"the configuration {path} is larger than {_CONFIG_BYTES_MAX} bytes")
    if (content := read_plain(data)) is not None:
        return _config(path, content)
    from orchestra.objects.syntax.documents import read_value
    from orchestra.objects.syntax.tree import Unreadable

    try:
        content = read_value(data)
    except Unreadable as problem:
        raise OrchestraError(
            f"the configuration cannot be read: {path}:{problem.line}: {problem.message}"
        ) from None
    return _config(path, content)


def read_plain(data: bytes) -> dict[str, Any] | None:
    """Reads nested mappings of plain words, which is how the file is written. Returns None for other YAML.

    Importing the reader of all YAML would take a quarter of a short command's time.
    """
    # The mappings that are open, by their depth.
    mappings: list[dict[str, Any]] = [{}]
    for line in data.decode("ascii", "replace").removesuffix("\n").split("\n"):
        if (found := re.fullmatch(_PLAIN_LINE, line)) is None:
            return None
        depth = len(found[1]) // 2
        key = found[2]
        value = found[3]
        leaves_empty = depth < len(mappings) - 1 and not mappings[-1]
        if depth >= len(mappings) or leaves_empty or key in mappings[depth] or len(key) > _KEY_MAX:
            return None
        if key.lower() in _NO_STRINGS or (value or "").lower() in _NO_STRINGS:
            return None
        del mappings[depth + 1 :]
        mappings[depth][key] = value or {}
        if value is None:
            mappings.append(mappings[depth][key])
    return mappings[0] if mappings[-1] else None


def _config(path: str, content: Any) -> Config:
    wrong = OrchestraError(
        f"the configuration {path} must be: current-context: NAME, contexts: {{NAME: {{server: HOST:PORT, "
        "namespace: NAME}}"
    )
    if content is None:
        return Config(path)
    if not isinstance(content, dict) or not isinstance(content.get("contexts") or {}, dict):
        raise wrong
    contexts = {}
    for name, entry in (content.get("contexts") or {}).items():
        entry = entry or {}
        if not isinstance(name, str) or not isinstance(entry, dict):
            raise wrong
        server, namespace, token = (str(entry.get(key) or "") for key in ("server", "namespace", "token"))
        try:
            authorities, certificate, key = (
                binascii.a2b_base64(str(entry.get(key) or "")) for key in PEM_KEYS
            )
        except ValueError:
            raise OrchestraError(
                f'the configuration {path} has a certificate or key of "{name}" that is not base64'
            ) from None
        contexts[name] = Context(server, namespace, authorities, certificate, key, token)
    return Config(path, str(content.get("current-context") or ""), contexts)
