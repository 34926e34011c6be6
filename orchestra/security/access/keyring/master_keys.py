"""One master's copy of the cluster's keys, and the TLS settings and certificates that it derives from them.

The copy has two parts, the keyring and the Trust record. The record lists the cluster's certificate
authorities ("authorities"), of which the last one signs. An older one can be *retired*: nodes and clients
then no longer trust it.
"""

import asyncio
from collections.abc import Callable, Sequence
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
from orchestra.security.access.keyring import trust as trust_record
from orchestra.security.access.keyring.key_file import save_keys
from orchestra.security.auth.model import MASTER_PREFIX
from orchestra.security.pki.certificates import CertificateSubject, issue_certificate, subject_of
from orchestra.security.pki.front_proxy import front_proxy_authority, front_proxy_client
from orchestra.security.pki.keys import key_id, new_key, public_key_of, unwrap

# How long a call waits for keys that have not been replicated to this master yet.
WAIT_SECONDS: Final = 3.0


class MasterKeys:
    """The newest Trust record and keyring that this master has seen. Treat both as immutable.

    `path` is the master's key file, or None if it has no disk. `hosts` are the master's addresses and names,
    which its certificate lists for clients that verify them, such as etcdctl. Orchestra's own clients verify
    CLUSTER_TLS_NAME instead, a DNS name that all masters share. `stored` is the content of the key file.
    """

    def __init__(self, name: str, path: Path | None, hosts: Sequence[str], stored: pb.MasterKeys) -> None:
        self.name = name
        self.path = path
        self.hosts = tuple(hosts)
        self._certificate_hosts = (CLUSTER_TLS_NAME, *hosts)
        # The address and the names of the Service `kubernetes`.
        self.service_hosts: Sequence[str] = ()
        self._private_key = stored.private_key or new_key()
        self.public_key = public_key_of(self._private_key)
        # None until this master has the private key of an authority.
        self.server_tls: Tls | None = None
        self._listeners: list[Callable[[], None]] = []
        self._changed = asyncio.Event()
        self._saving = asyncio.Lock()
        # The content of the key file, if it is known.
        self._saved = stored if stored.trust.version else None
        # The value of `has_key_by_authority` (see `_set_current`) for which `server_tls` was last built.
        self._tls_built_for: dict[str, bool] | None = None
        # Each master reports its progress by writing its stage into the Trust record, but no stage above
        # `stage_max`. If one of its ports cannot switch to TLS, this is lowered to OPEN. `orchestra cluster
        # secure`, which waits for all masters, then does not proceed.
        self.stage_max = pb.SECURE
        self._set_current(stored.trust, stored.keyring)

    def _set_current(self, trust: pb.Trust, keyring: pb.Keyring) -> None:
        """Makes a Trust record and a keyring current, and renews `server_tls` if the authorities changed."""
        self.trust = trust
        self.keyring = keyring
        self.is_secure = trust.stage == pb.SECURE
        self.unretired_authority_ids = frozenset(each.id for each in trust.authorities if not each.retired)
        self._master_public_keys = frozenset(master.public_key for master in trust.masters.values())
        has_key_by_authority = {each.id: each.id in keyring.authority_keys for each in trust.authorities}
        if any(has_key_by_authority.values()) and has_key_by_authority != self._tls_built_for:
            self._tls_built_for = has_key_by_authority
            hosts = (*self._certificate_hosts, *self.service_hosts)
            self.server_tls = Tls(
                # The CA certificates with which peers are verified. Masters still accept retired authorities,
                # so that a node that was switched off during a CA rotation can use its old certificate.
                b"".join(each.certificate for each in trust.authorities),
                self._issue_chain(MASTER_PREFIX + self.name, self.public_key, hosts),
                self._private_key,
                requires_client=False,
                # The port also accepts plain text. Callers on this machine may use it. A remote caller that
                # does is refused with an error message, which says more than a failed handshake would.
                allows_plain_text=True,
                server_name=CLUSTER_TLS_NAME,
            )

    def adopt(self, trust: pb.Trust) -> None:
        """Puts a Trust record from the store into effect, unless it is not newer than the current one.

        Raises: BadRequest; OrchestraError if the record and this master's keys are of different clusters.
        """
        # Unless the keyring has the key of one of the record's real authorities, it is another cluster's.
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
            # `clear_keyring` is not encrypted. It is set only in a cluster whose masters store their data in
            # an external etcd, and have no disk for a key file.
            if trust.HasField("clear_keyring"):
                keyring = trust.clear_keyring
            elif own is not None and own.public_key == self.public_key and own.wrapped_keyring:
                keyring = pb.Keyring.FromString(unwrap(own.wrapped_keyring, self._private_key))
        self._set_current(trust, keyring)
        self.wake_waiters()
        for listener in self._listeners:
            listener()

    def set_service_hosts(self, hosts: Sequence[str]) -> None:
        """Puts the address and the names of the Service `kubernetes` into the certificate."""
        if hosts != self.service_hosts:
            self.service_hosts = hosts
            self._tls_built_for = None
            self._set_current(self.trust, self.keyring)
            for listener in self._listeners:
                listener()

    def reset_to_open(self) -> None:
        """Empties the Trust record and the keyring, for a new master that joins an open cluster."""
        self._set_current(pb.Trust(), pb.Keyring())

    async def save(self) -> None:
        """Writes the key file, if it is out of date. An open cluster has none. Raises: OrchestraError."""
        async with self._saving:
            stored = pb.MasterKeys(private_key=self._private_key, trust=self.trust, keyring=self.keyring)
            if self.path is not None and self.trust.stage != pb.OPEN and stored != self._saved:
                await in_thread(save_keys, self.path, stored)
                self._saved = stored

    def subscribe(self, listener: Callable[[], None]) -> None:
        """Registers a function that is called after each change of the keys."""
        self._listeners.append(listener)

    def unsubscribe(self, listener: Callable[[], None]) -> None:
        self._listeners.remove(listener)

    async def wait_until(self, condition: Callable[[], object]) -> None:
        """Waits until `condition` returns a true value. It is evaluated after each new Trust record."""
        while not condition():
            await self._changed.wait()

    def wake_waiters(self) -> None:
        """Makes all calls of `wait_until` evaluate their conditions again."""
        self._changed.set()
        self._changed = asyncio.Event()

    async def wait_for_newer(self, version: int) -> None:
        """Waits for a Trust record with a higher version."""
        await self.wait_until(lambda: self.trust.version > version)

    @property
    def has_keyring(self) -> bool:
        """Whether this master has the newest keyring."""
        return 0 < self.trust.keyring_version <= self.keyring.version

    async def wait_ready(self) -> None:
        """Waits until this master can issue credentials. Raises: NotSupported, Unavailable."""
        if self.trust.stage < pb.MOVING:
            raise NotSupported(
                "this cluster is open and has no credentials: close it with `orchestra cluster secure`"
            )
        if self.has_keyring:
            return
        try:
            async with asyncio.timeout(WAIT_SECONDS):
                await self.wait_until(lambda: self.has_keyring)
        except TimeoutError:
            raise Unavailable(
                "this master does not have the cluster's keys yet: check that a majority of masters runs",
                not_done=True,
            ) from None

    def certificate(self, name: str = "", public_key: bytes = b"") -> identity.Certificate:
        """Returns the trusted CA certificates and, given a key, a new client certificate for `name`.

        Raises: BadRequest.
        """
        return identity.Certificate(
            certificate=self._issue_chain(name, public_key) if public_key else b"",
            authorities=b"".join(each.certificate for each in trust_record.trusted_authorities(self.trust)),
            version=trust_record.authorities_version(self.trust),
        )

    def _issue_chain(self, name: str, public_key: bytes, hosts: Sequence[str] = ()) -> bytes:
        signer, chain = self.signer()
        return issue_certificate(name, public_key, signer, hosts) + chain

    def signer(self) -> tuple[bytes, bytes]:
        """Returns the private key with which this master signs, and the cross-certificates for it.

        The key is that of the newest authority whose key this master has. The cross-certificates let a client
        that trusts only an earlier authority verify what the key signs.
        """
        authorities = list(self.trust.authorities)
        while authorities[-1].id not in self.keyring.authority_keys:
            authorities.pop()
        key = self.keyring.authority_keys[authorities[-1].id]
        return key, b"".join(each.cross_certificate for each in reversed(authorities))

    def front_proxy_authorities(self) -> bytes:
        """Returns the CA certificates with which aggregated servers verify the masters, as PEM."""
        return b"".join(map(front_proxy_authority, self._trusted_keys()))

    def front_proxy_client(self) -> Tls | None:
        """Returns the client certificate for calls to aggregated servers, or None in an open cluster.

        It is derived from the key of the oldest trusted authority. During a CA rotation, an aggregated API
        server may not have loaded the CA certificate for the newest one yet.
        """
        keys = self._trusted_keys()
        if not keys:
            return None
        certificate, key = front_proxy_client(FRONT_PROXY_NAME, keys[0])
        return Tls(certificate=certificate, key=key)

    def _trusted_keys(self) -> list[bytes]:
        held = self.keyring.authority_keys
        return [held[each.id] for each in trust_record.trusted_authorities(self.trust) if each.id in held]

    def is_master(self, subject: CertificateSubject, authority: str) -> bool:
        """Whether a certificate is a master's. `authority` is the ID of the authority that verified it.

        If that authority is not retired, its signature is enough, because this master's Trust record may not
        list a new master yet. If it is retired, the certificate's key must be a listed master's.
        """
        # Only masters get certificates that are valid both for a TLS server and for a client.
        return subject.is_server and (
            authority in self.unretired_authority_ids or subject.public_key in self._master_public_keys
        )

    def dial_tls(self, address: str) -> Tls | None:
        """Returns the TLS settings for calling another master, or None to use plain text."""
        trust = self.trust
        if self.server_tls is None or trust.stage < pb.MOVING:
            return None
        if trust.awaited and not trust.authorities[0].founding and is_loopback(address):
            # The masters in `awaited` have no certificate yet, because this cluster began without a shared
            # token. Meanwhile, masters on the same machine use plain text, and are authenticated by their
            # Unix user.
            return None
        return replace(self.server_tls, check=self._check_server)

    def _check_server(self, certificate: bytes, authority: bytes) -> str:
        """Returns why a server's certificate is not a master's, or "" if it is."""
        try:
            is_master = self.is_master(subject_of(certificate), authority_id(authority))
        except BadRequest as error:
            return error.message
        return "" if is_master else "its authority is retired"


def authority_id(certificate: bytes) -> str:
    """Returns the `Authority.id` for a CA certificate in DER. Raises: BadRequest."""
    return key_id(subject_of(certificate).public_key)
