"""Pulls from registries as the user: with the machine's mirrors and the user's proxies and logins."""

import os
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing
from dataclasses import replace
from pathlib import Path
from typing import Final, TypeVar

from orchestra.images.distribution.client import FetchedManifest, RegistryClient
from orchestra.images.distribution.endpoints import Login
from orchestra.images.distribution.errors import RegistryError
from orchestra.images.distribution.helpers import saved_logins
from orchestra.images.distribution.registries import ImageSource, Registries, load_registries
from orchestra.images.oci.manifests import Descriptor
from orchestra.images.oci.references import Reference

T = TypeVar("T")
_SAVED_LOGINS_MAX: Final = 256


class _Failures:
    """What has gone wrong in one search through the sources of an image."""

    def __init__(self) -> None:
        self.messages: list[str] = []
        self.errors: list[RegistryError] = []

    def add(self, error: RegistryError) -> None:
        self.errors.append(error)
        self.messages.append(str(error))

    def combined(self) -> RegistryError:
        """Returns one error for all. It is an outage if any is, since that source may have the image."""
        decisive = next((each for each in self.errors if each.is_outage), self.errors[-1])
        return RegistryError("; ".join(dict.fromkeys(self.messages)), decisive.status)


class Upstream:
    """Methods take names that include the registry's host, and raise RegistryError and FormatError."""

    def __init__(self, registries_file: Path) -> None:
        self._registries_file = registries_file
        # By host and repository. They are kept because a credential helper may be slow, or prompt the user.
        self._saved_logins: dict[tuple[str, str], list[Login]] = {}

    async def manifest(self, name: Reference) -> FetchedManifest:
        return await self._ask(name, lambda client, repository: client.manifest(repository, name.version))

    async def digest(self, name: Reference) -> str:
        """Returns a tag's digest, or "" if the registry reports none. This does not count as a pull."""
        return await self._ask(name, lambda client, repository: client.manifest_digest(repository, name.tag))

    async def blob(self, name: Reference, blob: Descriptor, offset: int = 0) -> AsyncGenerator[bytes, None]:
        """Yields a blob's unverified bytes from `offset` on. If a source fails, the next sends the rest."""
        failures = _Failures()
        async with aclosing(self._clients(name, failures)) as clients:
            async for client, repository in clients:
                try:
                    async with aclosing(client.blob(repository, blob, offset)) as chunks:
                        async for chunk in chunks:
                            offset += len(chunk)
                            yield chunk
                except RegistryError as error:
                    failures.add(error)
                else:
                    return
        raise failures.combined()

    async def _ask(self, name: Reference, request: Callable[[RegistryClient, str], Awaitable[T]]) -> T:
        failures = _Failures()
        async with aclosing(self._clients(name, failures)) as clients:
            async for client, repository in clients:
                try:
                    return await request(client, repository)
                except RegistryError as error:
                    failures.add(error)
        raise failures.combined()

    async def _clients(
        self, name: Reference, failures: _Failures
    ) -> AsyncGenerator[tuple[RegistryClient, str], None]:
        """Yields the clients to try, each with the repository's name there.

        The caller adds an error to `failures` before it takes the next client.
        """
        # On a machine with an installed agent, only root may read the file.
        path = self._registries_file
        registries = load_registries(path) if os.access(path, os.R_OK) else Registries(None, path)
        for source in registries.places(name):
            for login in await self._logins(source, failures):
                endpoints = [replace(each, login=login) for each in source.endpoints]
                async with RegistryClient(endpoints) as client:
                    yield client, source.repository
                if failures.errors[-1].status not in (401, 403):
                    break
                # The login may have expired, or the user may log in before the next attempt.
                self._saved_logins.pop((source.host, source.repository), None)

    async def _logins(self, source: ImageSource, failures: _Failures) -> list[Login | None]:
        """Returns the logins to try at a source. The last is None, for anonymous access."""
        key = (source.host, source.repository)
        if key not in self._saved_logins:
            saved = await saved_logins(*key, warn=failures.messages.append)
            if len(self._saved_logins) >= _SAVED_LOGINS_MAX:
                self._saved_logins.clear()
            self._saved_logins[key] = saved
        logins = filter(None, (source.endpoints[0].login, *self._saved_logins[key]))
        return [*dict.fromkeys(logins), None]
