"""Prepares the death notice: a gRPC call that says that the agent is dead or frozen, but its pods still run.

The spawner sends the notice to a master, which then waits for a new agent instead of replacing the node's
pods. The spawner has no gRPC library, so the agent encodes the call in advance, as all the bytes that the
client sends on one HTTP/2 connection.

The notice is a call of the RPC `Attend`. The spawner keeps that call open, for a limited time, until an agent
is back. If the whole machine dies meanwhile, the master notices the lost connection.
"""

import asyncio
from collections.abc import Callable, Sequence

from orchestra.aio.http2 import frames
from orchestra.aio.http2.grpc.headers import fixed_request_block
from orchestra.aio.http2.grpc.messages import framed
from orchestra.aio.rpc.services import channel_of
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.masters.session.master_session import MasterSession
from orchestra_agent.runtime.contract import Runtime
from orchestra_agent.runtime.spawner.server.agent_pulse import PULSE_S

_SERVICE = wire.DESCRIPTOR.services_by_name["Agents"].full_name


def encode_call(authority: str, method: str, message: bytes) -> bytes:
    """Returns all bytes that a client sends for one unary gRPC call on a new connection."""
    # The HPACK-encoded request headers.
    block = fixed_request_block(method, authority, scheme=b"http", user_agent="orchestra")
    prefixed_message = framed(message, compress=False)
    stream_id = 1
    return b"".join(
        (
            frames.PREFACE,
            frames.settings({}),
            frames.frame(frames.HEADERS, frames.END_HEADERS, stream_id, block),
            frames.frame(frames.DATA, frames.END_STREAM, stream_id, prefixed_message),
        )
    )


class DeathNoticeUpdater:
    """Keeps the spawner's death notice addressed to the master that accepted this agent last."""

    def __init__(
        self,
        session: MasterSession,
        runtime: Runtime,
        request: wire.VouchRequest,
        tls: Callable[[], Sequence[str]],
    ) -> None:
        """`request` names the node and this run of the agent, and says within how many seconds the next agent
        will connect. `tls` returns four strings: the name to verify in the master's certificate, and the
        paths of the CA bundle, the node's certificate and its key. Without TLS, it returns an empty list.
        """
        self._tls = tls
        self._session = session
        self._runtime = runtime
        self._request = request.SerializeToString()
        # The longest time for which the spawner keeps an Attend call open.
        self._hold_s = float(request.restart_seconds)
        # Whether the spawner has a notice that it keeps open. An agent that shuts down tells the master so.
        self.stays_open = False

    async def run(self) -> None:
        """Updates the notice whenever another master accepts the agent. It runs until it is cancelled.

        Raises: RuntimeLost if the spawner has ended.
        """
        registration = self._session.registration
        # The values from which the spawner's current notice was made.
        current: tuple[str, Sequence[str]] | None = None
        while True:
            seen = registration.version
            if registration.master and (registration.master, self._tls()) != current:
                current = registration.master, self._tls()
                await self._set_notice(*current)
            await registration.wait_for_change(seen)

    async def share_connection(self) -> None:
        """Keeps the spawner's copy of the session's connection current. It runs until it is cancelled.

        A copy of a connection that the agent has dropped would hide that from the master.
        """
        held = None
        while True:
            seen = self._session.registration.version
            if self._session.stub is not held:
                held = self._session.stub
                await self._runtime.hold_connection(self._session_fileno)
            await self._session.registration.wait_for_change(seen)

    def _session_fileno(self) -> int:
        stub = self._session.stub
        return -1 if stub is None else channel_of(stub).fileno()

    async def send_pulses(self) -> None:
        """Lets the spawner notice that the agent is frozen. It runs until it is cancelled."""
        while True:
            self._runtime.pulse(has_session=self._session.is_established)
            await asyncio.sleep(PULSE_S)

    async def _set_notice(self, master: str, tls: Sequence[str]) -> None:
        host, _, port = master.rpartition(":")
        call = encode_call(master, f"/{_SERVICE}/Attend", self._request)
        await self._runtime.set_death_notice(host.strip("[]"), int(port), call, self._hold_s, tls)
        self.stays_open = self._hold_s > 0
