"""Gets and renews the certificate with which the node serves the kubelet's API, or image layers.

A master issues it for the node's existing key, so the agent needs no library for cryptography. It is
requested at the port's first connection, and is kept only in memory. It is replaced when the node's address
or the cluster's certificate authorities change, when the masters' clock is set, and long before it expires.
"""

import asyncio
import ssl
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from orchestra.aio.rpc.contract import CallError, Tls
from orchestra.aio.rpc.native.certificates import server_context
from orchestra.aio.rpc.services import stub
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.pb import identity_v1_pb2 as pb
from orchestra_agent.masters.identity.node_identity import NodeIdentity
from orchestra_agent.masters.session.master_session import MasterSession
from orchestra_agent.masters.session.registration import boot_time_ns

if TYPE_CHECKING:
    from orchestra.pb.identity_v1_pb2_grpc import IdentityAsyncStub

log = get_logger("agent.identity")

_RENEW_AFTER_NS: Final = 6 * 3600 * NS_PER_SECOND
# A certificate that lacks the node's name or address is renewed sooner, because the conflict may end.
_RENEW_INCOMPLETE_AFTER_NS: Final = 60 * NS_PER_SECOND
_RETRY_AFTER_NS: Final = 2 * NS_PER_SECOND
_CALL_TIMEOUT_SECONDS: Final = 5.0


class ServingCertificate:
    """The node's current serving certificate.

    `address` returns the IP address that it is for. With `is_for_peers`, clients need a certificate too,
    and a problem is no warning, because the masters have the same layers.
    """

    def __init__(
        self,
        identity: NodeIdentity,
        session: MasterSession,
        address: Callable[[], str],
        *,
        is_for_peers: bool,
    ) -> None:
        self._identity = identity
        self._session = session
        self._address = address
        self._is_for_peers = is_for_peers
        self._context: ssl.SSLContext | None = None
        # The node's credentials, its IP address and `MasterClock.corrections` at the last request.
        self._requested_for: tuple[Tls | None, str, int] = (None, "", 0)
        # When the next request is due, and when the certificate expires, by `boot_time_ns`. Unlike the
        # monotonic clock, that one runs while the machine is suspended.
        self._renew_at_ns = 0
        self._expires_at_ns = 0
        self._lock = asyncio.Lock()
        # The last problem that was logged, so that it is not repeated.
        self._problem = ""
        # The number of requests that have failed.
        self.failures = 0

    @property
    def seconds_left(self) -> float | None:
        """The time until the certificate expires, or None if there is none yet."""
        if self._context is None:
            return None
        return (self._expires_at_ns - boot_time_ns()) / NS_PER_SECOND

    async def tls_context(self) -> ssl.SSLContext | None:
        """Renews the certificate if that is due. Returns None if no master has issued one yet."""
        async with self._lock:
            tls = self._identity.tls
            address = self._address()
            wanted = tls, address, self._identity.master_clock.corrections
            is_due = wanted != self._requested_for or boot_time_ns() >= self._renew_at_ns
            if tls is not None and is_due:
                delay_ns = await self._request(tls, address)
                self._requested_for = wanted
                self._renew_at_ns = boot_time_ns() + delay_ns
        return self._context

    async def _request(self, tls: Tls, address: str) -> int:
        """Asks a master for a certificate, and returns the nanoseconds until the next request is due."""
        try:
            channel = self._identity.secure_channel(self._session)
            calls: IdentityAsyncStub = stub(channel, pb.DESCRIPTOR.services_by_name["Identity"])
            request = pb.ServingCertificateRequest(address=address)
            issued = await calls.IssueServingCertificate(request, timeout=_CALL_TIMEOUT_SECONDS)
        except CallError as error:
            self.failures += 1
            self._warn("cannot get a serving certificate", str(error))
            return _RETRY_AFTER_NS
        self._context = server_context(
            Tls(tls.authorities, issued.certificate, tls.key, requires_client=self._is_for_peers)
        )
        self._context.set_alpn_protocols(["http/1.1"])
        self._expires_at_ns = boot_time_ns() + issued.expiration_seconds * NS_PER_SECOND
        self._warn("the serving certificate lacks a name", "; ".join(issued.omissions))
        return _RENEW_INCOMPLETE_AFTER_NS if issued.omissions else _RENEW_AFTER_NS

    def _warn(self, message: str, problem: str) -> None:
        if problem and problem != self._problem:
            write = log.debug if self._is_for_peers else log.warning
            write(message, why=problem)
        self._problem = problem
