"""The client's calls that inject faults and probe Services, which `faults_v1.proto` documents."""

import asyncio
import os
import time
from collections.abc import Sequence
from typing import TYPE_CHECKING, cast

from orchestra.aio.rpc.services import stub
from orchestra.base.errors import DeadlineExceeded, PreconditionFailed, Unavailable
from orchestra.client.connection import Connection, Endpoint
from orchestra.objects.probe_traffic import Traffic
from orchestra.pb import faults_v1_pb2 as pb

if TYPE_CHECKING:
    from orchestra.pb.faults_v1_pb2_grpc import FaultsAsyncStub

# These calls wait for the affected machine, for which the usual timeout is too short.
_CHANGE_SECONDS = 60.0
# A master that is silent for this long may be the one that the fault has hit.
_GET_SECONDS = 3.0


def _faults(endpoint: Endpoint) -> "FaultsAsyncStub":
    service = pb.DESCRIPTOR.services_by_name["Faults"]
    return cast("FaultsAsyncStub", stub(endpoint.channel, service, endpoint.metadata))


class FaultCalls:
    """Injects faults into a running cluster, as an administrator. Every method may raise ApiError."""

    def __init__(self, connection: Connection) -> None:
        self._unary = connection.unary

    async def inject(self, request: pb.InjectRequest) -> pb.Fault:
        """Injects a fault, and returns once it has taken effect.

        Raises: PreconditionFailed if it would break the masters' quorum or may lose writes, unless allowed,
        and if it has not taken effect.
        """
        named = pb.InjectRequest(id=os.urandom(4).hex())
        named.MergeFrom(request)
        fault = await self._unary(lambda at: _faults(at).Inject, named, write=False, timeout=_CHANGE_SECONDS)
        if fault.state == pb.Fault.STARTING and not request.dry_run:
            fault = await self._outcome(fault)
        if fault.state == pb.Fault.FAILED:
            raise PreconditionFailed(fault.message)
        return fault

    async def _outcome(self, fault: pb.Fault) -> pb.Fault:
        """Waits for a fault that hits the master to which this client is connected, or the leader."""
        request = pb.GetRequest(id=fault.id)
        deadline = time.monotonic() + _CHANGE_SECONDS
        while fault.state == pb.Fault.STARTING:
            if time.monotonic() > deadline:
                raise DeadlineExceeded(f"no master tells whether the fault {fault.id} has taken effect")
            try:
                fault = await self._unary(
                    lambda at: _faults(at).Get, request, write=False, timeout=_GET_SECONDS
                )
            except (Unavailable, DeadlineExceeded):
                # If it had failed, the masters would have said so. Otherwise they are electing a leader.
                if fault.breaks_quorum:
                    fault.state = pb.Fault.ACTIVE
                await asyncio.sleep(0.05)
        return fault

    async def undo(self, fault_id: str) -> pb.Fault:
        """Ends a fault before its deadline, and returns once it is undone."""
        request = pb.UndoRequest(id=fault_id)
        return await self._unary(lambda at: _faults(at).Undo, request, write=False, timeout=_CHANGE_SECONDS)

    async def list(self) -> Sequence[pb.Fault]:
        """Returns the active and recently ended faults."""
        return (await self._unary(lambda at: _faults(at).List, pb.ListRequest(), write=False)).faults

    async def start_probe(self, node: str, targets: Sequence[pb.ProbeTarget], seconds: float) -> pb.Probe:
        """Makes a node send requests to Services for this long."""
        request = pb.StartProbeRequest(node=node, targets=targets, duration_ms=round(seconds * 1000))
        return await self._unary(lambda at: _faults(at).StartProbe, request, write=True)

    async def read_probe(self, probe: pb.Probe, *, stop: bool = False) -> Sequence[Traffic]:
        """Returns the results so far, one for each of the probe's targets."""
        request = pb.ReadProbeRequest(probe=probe, stop=stop)
        response = await self._unary(lambda at: _faults(at).ReadProbe, request, write=False)
        return [Traffic.from_message(each) for each in response.results]
