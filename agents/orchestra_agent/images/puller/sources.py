"""Where to ask for an image, and with which credentials, in order."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from orchestra.aio.rpc import causes
from orchestra.aio.rpc.contract import Tls
from orchestra.images.distribution.endpoints import Endpoint, Login, master_endpoint
from orchestra.images.distribution.errors import RegistryError
from orchestra.images.distribution.logins import logins_in, own_logins
from orchestra.images.oci.errors import FormatError
from orchestra.images.oci.references import Reference
from orchestra_agent.images.contract import ImageFailure


class Source(NamedTuple):
    """repository: its name there. secret: the digest of the pod's secret that has the login, or ""."""

    reference: Reference
    repository: str
    endpoints: Sequence[Endpoint]
    secret: str = ""

    @property
    def is_masters(self) -> bool:
        """Whether it is the cluster's own registry."""
        return not self.reference.host

    def explain(self, error: Exception) -> str:
        """The error, and what to do about it."""
        if isinstance(error, RegistryError) and error.status in (401, 403):
            if login := self.endpoints[0].login:
                return f"{error} (as {login.username!r} of {'a pull secret' if self.secret else 'the node'})"
            return f"{error} (without credentials; a private image needs imagePullSecrets)"
        if causes.NO_TLS in str(error) and len(self.endpoints) == 1:
            return f"{error} (give it an http:// endpoint in the node's registries file)"
        if causes.UNTRUSTED in str(error):
            return f"{error} (give it a ca_file in the node's registries file)"
        return str(error)


def masters_source(reference: Reference, addresses: Sequence[str], tls_files: Sequence[str]) -> Source:
    """Raises: ImageFailure."""
    tls = None
    if tls_files:
        try:
            authorities, certificate, key = (Path(each).read_bytes() for each in tls_files[1:])
        except OSError as error:
            raise ImageFailure(f"cannot read the node's certificate: {error}") from error
        tls = Tls(authorities, certificate, key, server_name=tls_files[0])
    return Source(reference, reference.repository, [master_endpoint(each, tls) for each in addresses])


def registry_sources(
    reference: Reference, registries: Path, secrets: Mapping[str, str], problems: list[str]
) -> Iterator[list[Source]]:
    """For each mirror, and then for the registry: a source for each login, and one without.

    secrets: by digest. problems: gets those of credentials, which matter only if the pull fails.
    """
    # Pulls from the masters need no YAML.
    from orchestra.images.distribution.registries import load_registries

    for place in load_registries(registries).places(reference):
        logins: list[tuple[Login | None, str]] = []
        for digest, text in secrets.items():
            try:
                logins += ((each, digest) for each in logins_in(text.encode(), place.host, place.repository))
            except FormatError as error:
                problems.append(f"a pull secret is damaged: {error}")
        if place.endpoints[0].login:
            logins.append((place.endpoints[0].login, ""))
        try:
            logins += ((each, "") for each in own_logins(place.host, place.repository))
        except FormatError as error:
            problems.append(str(error))
        yield [
            Source(
                reference, place.repository, [replace(each, login=login) for each in place.endpoints], secret
            )
            for login, secret in (dict(logins) | {None: ""}).items()
        ]
