"""Reads registries.yaml, which configures registry mirrors, credentials and TLS in the format of k3s."""

import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any, Final, NamedTuple
from urllib.parse import urlsplit

from orchestra.aio.rpc.contract import Tls
from orchestra.base.addresses import is_loopback
from orchestra.images.distribution.endpoints import Login, RegistryEndpoint
from orchestra.images.distribution.logins import DOCKER_HUB_SERVER, canonical_host, login_of
from orchestra.images.oci.documents import member, members, string_map
from orchestra.images.oci.errors import FormatError
from orchestra.images.oci.references import CHECK_REPOSITORY, DOCKER_HUB, Reference, is_repository
from orchestra.objects.syntax.settings import read_settings
from orchestra.objects.syntax.tree import Unreadable
from orchestra.objects.syntax.yaml_reader import plain_value

# The key that stops the fallback to the registry itself if it has mirrors. In k3s it is a command-line flag.
_ONLY_MIRRORS: Final = "disable-default-registry-endpoint"
_TLS_FILES: Final = ("ca_file", "cert_file", "key_file")


class ImageSource(NamedTuple):
    """A mirror or a registry to pull from, and the name that a repository has there."""

    host: str
    repository: str
    # The URLs to try, with their settings. A registry on loopback has two, https and http. Others have one.
    endpoints: list[RegistryEndpoint]


class _Mirror(NamedTuple):
    urls: tuple[str, ...] = ()
    # The patterns and replacements that rename a repository for the mirrors.
    rewrites: tuple[tuple[re.Pattern[str], str], ...] = ()


class _Config(NamedTuple):
    login: Login | None = None
    # The file names in the order of _TLS_FILES, "" for none.
    tls_files: tuple[str, ...] = ("", "", "")
    verifies_tls: bool = True


class Registries:
    """The parsed content of a registries.yaml. The constructor raises FormatError."""

    def __init__(self, document: object, path: Path) -> None:
        self._path = path
        self._mirrors: dict[str, _Mirror] = {}
        self._configs: dict[str, _Config] = {}
        with _within(str(path)):
            top = _section(document, "mirrors", "configs", _ONLY_MIRRORS)
            self._only_mirrors = _boolean(top, _ONLY_MIRRORS)
            for host, entry in member(top, "mirrors", dict).items():
                with _within(f"mirrors: {host}"):
                    self._mirrors[_host(host)] = _mirror(entry)
            for host, entry in member(top, "configs", dict).items():
                with _within(f"configs: {host}"):
                    self._configs[_host(host)] = _config(entry)

    def places(self, reference: Reference) -> Iterator[ImageSource]:
        """Yields the sources to try for an image: the mirrors, and then the registry itself.

        `reference` is the parsed name of the image, and must include the registry's host.

        Raises: FormatError.
        """
        host = canonical_host(reference.host)
        mirror = self._mirrors.get(host, self._mirrors.get("*", _Mirror()))
        if reference.repository == CHECK_REPOSITORY and is_loopback(host):
            mirror = _Mirror()
        hosts = [canonical_host(urlsplit(url).netloc) for url in mirror.urls]
        asks_registry = host not in hosts and not (hosts and self._only_mirrors)
        with _within(str(self._path)):
            for number, (url, mirror_host) in enumerate(zip(mirror.urls, hosts, strict=True), 1):
                mirrored_registry = "" if mirror_host == host else host
                endpoint = self._endpoint(url, mirror_host, mirrored_registry)
                endpoint = replace(endpoint, has_fallback=asks_registry or number < len(hosts))
                yield ImageSource(mirror_host, _rewritten(reference.repository, mirror), [endpoint])
            if asks_registry:
                server = DOCKER_HUB_SERVER if host == DOCKER_HUB else host
                # `is_loopback` needs HOST:PORT, and `host` may or may not include a port.
                schemes = ("https", "http") if is_loopback(host) or is_loopback(f"{host}:443") else ("https",)
                endpoints = [self._endpoint(f"{scheme}://{server}/v2", host) for scheme in schemes]
                yield ImageSource(host, reference.repository, endpoints)

    def _endpoint(self, url: str, host: str, mirrored_registry: str = "") -> RegistryEndpoint:
        """Returns a server's endpoint. If it is a mirror, `mirrored_registry` is the original's host."""
        config = self._configs.get(host, self._configs.get("*", _Config()))
        try:
            authorities, certificate, key = (
                (self._path.parent / name).read_bytes() if name else b"" for name in config.tls_files
            )
        except (OSError, ValueError) as error:
            raise FormatError(f"configs: {host}: tls: {error}") from None
        tls = Tls(authorities, certificate, key)
        # Requests to a mirror name the mirrored registry in the query parameter `ns`, as containerd's do.
        return RegistryEndpoint(
            url, config.login, tls, config.verifies_tls, mirrored_registry=mirrored_registry
        )


def load_registries(path: Path) -> Registries:
    """Reads a registries.yaml. A missing file counts as empty. Raises: FormatError."""
    try:
        return Registries(read_settings(path.read_bytes()), path)
    except FileNotFoundError:
        return Registries(None, path)
    except OSError as error:
        raise FormatError(f"cannot read {path}: {error.strerror}") from None
    except Unreadable as problem:
        raise FormatError(f"{path}:{problem.line}: {problem.message}") from None


@contextmanager
def _within(where: str) -> Iterator[None]:
    """Prefixes the message of any FormatError in the block with a position in the file."""
    try:
        yield
    except FormatError as error:
        raise FormatError(f"{where}: {error}") from None


def _section(value: object, *known: str) -> Mapping[str, Any]:
    """Returns a YAML map after checking that it has only `known` keys. Raises: FormatError."""
    if value is None:
        return {}
    if not isinstance(value, dict):
        raise FormatError(f"expected a map with {', '.join(known)}")
    for key in value:
        if key not in known:
            # YAML reads `{password:x}` as one key. So that the message cannot reveal a password, it leaves
            # out what follows a colon.
            raise FormatError(f"unknown field {str(key).partition(':')[0]!r}; known are {', '.join(known)}")
    return value


def _boolean(section: Mapping[str, Any], key: str) -> bool:
    """Returns a boolean setting, or False if it is missing."""
    word = section.get(key)
    # `read_settings` leaves scalars as strings.
    return member({key: plain_value(word) if isinstance(word, str) else word}, key, bool)


def _host(key: object) -> str:
    if not isinstance(key, str) or "/" in key:
        raise FormatError('name a registry as HOST, HOST:PORT or "*"')
    return canonical_host(key)


def _mirror(entry: object) -> _Mirror:
    section = _section(entry, "endpoint", "rewrite")
    rewrites = []
    for pattern, replacement in string_map(section, "rewrite").items():
        # Go's $1 and ${name} are translated to Python's syntax.
        template = re.sub(r"\$\{?(\w+)\}?", r"\\g<\1>", replacement)
        try:
            # A trial run, which raises if the pattern or the template is invalid.
            re.sub(pattern, template, "")
        except (re.error, IndexError, TypeError, OverflowError, RecursionError) as error:
            raise FormatError(f"rewrite: {pattern!r}: {error}") from None
        rewrites.append((re.compile(pattern), template))
    return _Mirror(tuple(map(_url, members(section, "endpoint", str))), tuple(rewrites))


def _url(text: str) -> str:
    if "@" in text:
        raise FormatError("endpoint: credentials belong under configs")
    try:
        url = urlsplit(text if "://" in text else f"https://{text}")
        if url.scheme not in ("http", "https") or not url.hostname or url.port == 0:
            raise ValueError
    except ValueError:
        raise FormatError(f"endpoint: {text!r} is not like https://HOST:PORT or http://HOST:PORT") from None
    server = DOCKER_HUB_SERVER if url.netloc == DOCKER_HUB else url.netloc
    return f"{url.scheme}://{server}{url.path.rstrip('/') or '/v2'}"


def _config(entry: object) -> _Config:
    section = _section(entry, "auth", "tls")
    login = login_of(_section(section.get("auth"), "username", "password", "auth", "identity_token"))
    tls = _section(section.get("tls"), *_TLS_FILES, "insecure_skip_verify")
    files = tuple(member(tls, name, str) for name in _TLS_FILES)
    has_credentials = any(login)
    return _Config(login if has_credentials else None, files, not _boolean(tls, "insecure_skip_verify"))


def _rewritten(repository: str, mirror: _Mirror) -> str:
    for pattern, template in mirror.rewrites:
        result, count = pattern.subn(template, repository, count=1)
        if not is_repository(result):
            raise FormatError(f"rewrite: {repository} becomes {result!r}, which is no repository's name")
        if count:
            return result
    return repository
