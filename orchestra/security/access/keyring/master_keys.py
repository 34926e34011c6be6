"""This master's keys, and the TLS settings that follow from them."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

from orchestra.aio.rpc.contract import Tls
from orchestra.aio.waiting import in_thread
from orchestra.base.addresses import CLUSTER_TLS_NAME, is_loopback
from orchestra.base.errors import BadRequest, NotSupported, OrchestraError, Unavailable
from orchestra.objects.aggregation import FRONT_PROXY_NAME
from orchestra.pb import identity_v1_pb2 as identity
from orchestra.pb import trust_v1_pb2 as pb
from orchestra.security.access.keyring import trust as trusts
from orchestra.security.access.keyring.key_file import save_keys
from orchestra.security.auth.model import MASTER_PREFIX
from orchestra.security.pki.certificates import Subject, issue, subject_of
from orchestra.security.pki.front_proxy import front_proxy_authority, front_proxy_client
from orchestra.security.pki.keys import key_id, new_key, public_key_of, unwrap

# How long a call waits for keys that are on their way through the log.
WAIT_SECONDS: Final = 3.0


class MasterKeys:
    """The newest Trust record and keyring that this master has seen. Treat both as immutable.

    path: of its key file; None for a master without a disk. hosts: its addresses and names, which its
    certificate lists for clients that check one, such as etcdctl.
    """

    def __init__(self, name: str, path: Path | None, hosts: Sequence[str], stored: pb.MasterKeys) -> None:
        self.name = name
        self.path = path
        self.hosts = tuple(hosts)
        self._hosts = (CLUSTER_TLS_NAME, *hosts)
        # It waits until the master's other processes use a version of the Trust record, if it has any.
        self.share: Callable[[int], Awaitable[None]] | None = None
        self._service_hosts: Sequence[str] = ()
        self._private_key = stored.private_key or new_key()
        self.public_key = public_key_of(self._private_key)
        self.server_tls: Tls | None = None
        self._listeners: list[Callable[[], None]] = []
        self._changed = asyncio.Event()
        self._saving = asyncio.Lock()
        self._saved = stored if stored.trust.version else None
        self._issued_for: object = None
        # The last stage that its ports can serve.
        self.stage_max = pb.SECURE
        self._take(stored.trust, stored.keyring)

    def _take(self, trust: pb.Trust, keyring: pb.Keyring) -> None:
        self.trust = trust
        self.keyring = keyring
        self.is_secure = trust.stage == pb.SECURE
        self.unretired = frozenset(each.id for each in trust.authorities if not each.retired)
        self._masters = frozenset(master.public_key for master in trust.masters.values())
        held = {each.id: each.id in keyring.authority_keys for each in trust.authorities}
        if any(held.values()) and held != self._issued_for:
            self._issued_for = held
            self.server_tls = Tls(
                # Retired ones too: a machine that was switched off is known by its key.
                b"".join(each.certificate for each in trust.authorities),
                self._chain(MASTER_PREFIX + self.name, self.public_key, (*self._hosts, *self._service_hosts)),
                self._private_key,
                requires_client=False,
                # For the peer rule, and to tell a plain client what it lacks.
                allows_plain_text=True,
                server_name=CLUSTER_TLS_NAME,
            )

    def adopt(self, trust: pb.Trust) -> None:
        """Puts a record of the store into effect, unless it is an older one.

        Raises: BadRequest; OrchestraError if it is not of the cluster whose keys this master has.
        """
        if (
            trust.keyring_version
            and self.keyring.version
            and not any(
                each.id in self.keyring.authority_keys for each in trust.authorities if not each.founding
            )
        ):
            raise OrchestraError(
                f"{self.path or 'this master'} has the keys of another cluster than its store: "
                "check --key-file"
            )
        if trust.version <= self.trust.version:
            return
        keyring = self.keyring
        own = trust.masters.get(self.name)
        if keyring.version < trust.keyring_version:
            if trust.HasField("clear_keyring"):
                keyring = trust.clear_keyring
            elif own is not None and own.public_key == self.public_key and own.wrapped_keyring:
                keyring = pb.Keyring.FromString(unwrap(own.wrapped_keyring, self._private_key))
        self._take(trust, keyring)
        self._changed.set()
        self._changed = asyncio.Event()
        for listener in self._listeners:
            listener()

    def name_service(self, hosts: Sequence[str]) -> None:
        """Puts the address and the names of the Service `kubernetes` into the certificate."""
        if hosts != self._service_hosts:
            self._service_hosts = hosts
            self._issued_for = None
            self._take(self.trust, self.keyring)
            for listener in self._listeners:
                listener()

    def stay_open(self) -> None:
        """For a new master that finds itself in an open cluster."""
        self._take(pb.Trust(), pb.Keyring())

    def stored(self) -> pb.MasterKeys:
        """Returns what the key file holds once it is current."""
        return pb.MasterKeys(private_key=self._private_key, trust=self.trust, keyring=self.keyring)

    async def save(self) -> None:
        """Writes the key file, if it is out of date. An open cluster has none. Raises: OrchestraError."""
        async with self._saving:
            stored = self.stored()
            if self.path is not None and self.trust.stage != pb.OPEN and stored != self._saved:
                await in_thread(save_keys, self.path, stored)
                self._saved = stored

    def subscribe(self, listener: Callable[[], None]) -> None:
        """Calls back after each change."""
        self._listeners.append(listener)

    async def until(self, holds: Callable[[], object]) -> None:
        """Waits for a change that makes it true."""
        while not holds():
            await self._changed.wait()

    async def newer_than(self, version: int) -> None:
        """Waits for a later Trust record."""
        await self.until(lambda: self.trust.version > version)

    @property
    def has_keyring(self) -> bool:
        """Whether it has the newest one."""
        return 0 < self.trust.keyring_version <= self.keyring.version

    async def ready(self) -> None:
        """Waits until this master can issue credentials. Raises: NotSupported, Unavailable."""
        if self.trust.stage < pb.MOVING:
            raise NotSupported(
                "this cluster is open and has no credentials: close it with `orchestra cluster secure`"
            )
        if self.has_keyring:
            return
        try:
            async with asyncio.timeout(WAIT_SECONDS):
                await self.until(lambda: self.has_keyring)
        except TimeoutError:
            raise Unavailable(
                "this master does not have the cluster's keys yet: check that a majority of masters runs",
                not_done=True,
            ) from None

    def certificate(self, name: str = "", public_key: bytes = b"") -> identity.Certificate:
        """The trusted authorities and, given a key, a client's certificate. Raises: BadRequest."""
        return identity.Certificate(
            certificate=self._chain(name, public_key) if public_key else b"",
            authorities=b"".join(each.certificate for each in trusts.trusted(self.trust)),
            version=trusts.authorities_version(self.trust),
        )

    def _chain(self, name: str, public_key: bytes, hosts: Sequence[str] = ()) -> bytes:
        signer, chain = self.signer()
        return issue(name, public_key, signer, hosts) + chain

    def signer(self) -> tuple[bytes, bytes]:
        """The private key that signs, and the certificates that lead from it to earlier authorities."""
        authorities = list(self.trust.authorities)
        while authorities[-1].id not in self.keyring.authority_keys:
            authorities.pop()
        key = self.keyring.authority_keys[authorities[-1].id]
        return key, b"".join(each.cross_certificate for each in reversed(authorities))

    def front_proxy_authorities(self) -> bytes:
        """The authorities by which aggregated servers know the masters, as PEM."""
        return b"".join(map(front_proxy_authority, self._trusted_keys()))

    def front_proxy_client(self) -> Tls | None:
        """The certificate that this master shows to aggregated servers; None in an open cluster.

        It is of the oldest authority that counts, because those servers hear of a new one late.
        """
        keys = self._trusted_keys()
        return Tls(b"", *front_proxy_client(FRONT_PROXY_NAME, keys[0])) if keys else None

    def _trusted_keys(self) -> list[bytes]:
        held = self.keyring.authority_keys
        return [held[each.id] for each in trusts.trusted(self.trust) if each.id in held]

    def is_master(self, subject: Subject, authority: str) -> bool:
        """Whether a certificate is a master's. authority: the id of the one that it leads to.

        The signature alone is enough, because a master that is behind has not heard of new ones.
        """
        return subject.is_server and (authority in self.unretired or subject.public_key in self._masters)

    def dial_tls(self, address: str) -> Tls | None:
        """How to call another master; None for plain text."""
        trust = self.trust
        if self.server_tls is None or trust.stage < pb.MOVING:
            return None
        if trust.awaited and not trust.authorities[0].founding and is_loopback(address):
            # Masters that begin on one machine know each other by the peer rule until all have keys.
            return None
        return replace(self.server_tls, check=self._doubt)

    def _doubt(self, certificate: bytes, authority: bytes) -> str:
        try:
            is_master = self.is_master(subject_of(certificate), authority_id(authority))
        except BadRequest as error:
            return error.message
        return "" if is_master else "its authority is retired"


def authority_id(certificate: bytes) -> str:
    """Authority.id of a DER certificate. Raises: BadRequest."""
    return key_id(subject_of(certificate).public_key)
