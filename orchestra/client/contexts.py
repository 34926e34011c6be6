"""Reads the client's configuration file, Orchestra's counterpart of a kubeconfig.

Each context in the file has the addresses of a cluster's masters, a default namespace, and a user's
credentials.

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

# The file's keys for `Context.authorities`, `certificate` and `key`, in that order. Their values are PEM in
# base64.
PEM_KEYS = ("certificate-authority-data", "client-certificate-data", "client-key-data")
_CONFIG_BYTES_MAX = 1 << 20
# An unquoted value that YAML reads as a string, unless it is one of _YAML_KEYWORDS. So that it cannot be a
# number, the value must begin in one of these ways:
# - with a letter, as in `default`;
# - with a digit, and later a letter that rules out a number, as in `7k2` (but not `0x1f` or `1e3`);
# - with an IPv4 address and a port, as in `10.0.0.5:7070`.
_WORD = r"(?:[A-Za-z]|[0-9][\w.]*?[g-np-su-wyz]|[0-9]+(?:\.[0-9]+){3}:[0-9])(?:[\w+/=.,@:-]*[\w+/=])?"
# `KEY:` or `KEY: VALUE`, indented by up to two levels. The groups are the indentation, the key and the value.
_PLAIN_LINE = rf"(?a)((?:  ){{0,2}})({_WORD}):(?: ({_WORD}))?"
# YAML limits the key in `KEY: VALUE` to 1,024 characters. A key above _KEY_MAX is left to the full parser.
_KEY_MAX = 1000
_YAML_KEYWORDS = ("null", "true", "false", "yes", "no", "on", "off", "y", "n")


class Context(NamedTuple):
    """A context of the file. A field is empty if the file does not set it."""

    # One or several HOST:PORT, separated by commas.
    server: str = ""
    namespace: str = ""
    # The trusted CA certificates, the client certificate and its private key, all as PEM.
    authorities: bytes = b""
    certificate: bytes = b""
    key: bytes = b""
    token: str = ""
    # The absolute path of the file with the tokens of `orchestra login`. The configuration file has only its
    # name, under the key `login`.
    login_file: str = ""


class Config(NamedTuple):
    path: str
    # The name of the current context.
    current: str = ""
    contexts: Mapping[str, Context] = {}


def config_path(environment: Mapping[str, str]) -> str:
    """Returns the path of the configuration file, which need not exist."""
    return os.path.expanduser(environment.get("ORCHESTRA_CONFIG") or "~/.orchestra/config.yaml")


def login_path(config_file: str, name: str) -> str:
    """Returns the path of the login file with this name. It is in a folder beside the configuration file."""
    return os.path.join(os.path.dirname(os.path.abspath(config_file)), "logins", os.path.basename(name))


def load_config(environment: Mapping[str, str] = os.environ) -> Config:
    """Reads the configuration file; without one the configuration is empty.

    Raises: OrchestraError for a file that cannot be read or is malformed.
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
        return _parse_config(path, content)
    from orchestra.objects.syntax.documents import read_value
    from orchestra.objects.syntax.tree import Unreadable

    try:
        content = read_value(data)
    except Unreadable as problem:
        raise OrchestraError(
            f"the configuration cannot be read: {path}:{problem.line}: {problem.message}"
        ) from None
    return _parse_config(path, content)


def read_plain(data: bytes) -> dict[str, Any] | None:
    """Parses the subset of YAML in which we write the file: nested mappings of unquoted strings.

    Returns None for any other YAML. This is a fast path: importing the full YAML parser would take a quarter
    of the run time of a quick command such as `orchestra get`.
    """
    # The top-level mapping, followed by the nested mappings that lead to the current line.
    mappings: list[dict[str, Any]] = [{}]
    for line in data.decode("ascii", "replace").removesuffix("\n").split("\n"):
        if (found := re.fullmatch(_PLAIN_LINE, line)) is None:
            return None
        depth = len(found[1]) // 2
        key = found[2]
        value = found[3]
        # A key without a value and without children is null in YAML, which this function does not support.
        closes_empty_mapping = depth < len(mappings) - 1 and not mappings[-1]
        if depth >= len(mappings) or closes_empty_mapping or key in mappings[depth] or len(key) > _KEY_MAX:
            return None
        if key.lower() in _YAML_KEYWORDS or (value or "").lower() in _YAML_KEYWORDS:
            return None
        del mappings[depth + 1 :]
        mappings[depth][key] = value or {}
        if value is None:
            mappings.append(mappings[depth][key])
    return mappings[0] if mappings[-1] else None


def _parse_config(path: str, content: Any) -> Config:
    malformed = OrchestraError(
        f"the configuration {path} must be: current-context: NAME, contexts: {{NAME: {{server: HOST:PORT, "
        "namespace: NAME}}"
    )
    if content is None:
        return Config(path)
    if not isinstance(content, dict) or not isinstance(content.get("contexts") or {}, dict):
        raise malformed
    contexts = {}
    for name, entry in (content.get("contexts") or {}).items():
        entry = entry or {}
        if not isinstance(name, str) or not isinstance(entry, dict):
            raise malformed
        server, namespace, token = (str(entry.get(key) or "") for key in ("server", "namespace", "token"))
        try:
            authorities, certificate, key = (
                binascii.a2b_base64(str(entry.get(key) or "")) for key in PEM_KEYS
            )
        except ValueError:
            raise OrchestraError(
                f'the configuration {path} has a certificate or key of "{name}" that is not base64'
            ) from None
        login_file = login_path(path, str(entry["login"])) if entry.get("login") else ""
        contexts[name] = Context(server, namespace, authorities, certificate, key, token, login_file)
    return Config(path, str(content.get("current-context") or ""), contexts)
