"""Serves one call of Inject, on the leader."""

import asyncio
import secrets
from collections.abc import Sequence
from typing import Final

from orchestra.api.grpc.cluster_info import MasterInfo
from orchestra.api.grpc.members import Members
from orchestra.base.errors import AlreadyExists, DeadlineExceeded, PreconditionFailed
from orchestra.control.agents.hub import AgentHub
from orchestra.features.chaos.api.daemons import Daemons, or_error
from orchestra.features.chaos.api.holders import audit_request, hash_of
from orchestra.features.chaos.control import guards, plans, records
from orchestra.features.chaos.control.model import Cluster, Master, master_party
from orchestra.features.chaos.control.stored import FaultStore
from orchestra.features.chaos.model.specs import NETWORK_KINDS, validate_request
from orchestra.objects.kinds import NODE, PERSISTENT_VOLUME, STORAGE_CLASS
from orchestra.pb import faults_v1_holders_pb2 as pb
from orchestra.pb.api_v1_pb2 import ClusterMember
from orchestra.pb.faults_v1_pb2 import Fault, FaultSpec, InjectRequest
from orchestra.security.access.calls import CALLER

# A master that is silent for this long counts as down. Its first answer includes an import.
_DESCRIBE_SECONDS: Final = 5.0
_OUTCOME_SECONDS: Final = 45.0
# The time for the response to reach the caller, before a fault breaks its connection.
_RESPONSE_MS: Final = 300
_DESCRIBE: Final = pb.Command()


class Injection:
    """`via` is the master that has forwarded the call, or ""."""

    def __init__(
        self,
        store: FaultStore,
        info: MasterInfo,
        members: Members | None,
        daemons: Daemons,
        hub: AgentHub,
        via: str,
    ) -> None:
        self._store = store
        self._info = info
        self._members = members
        self._daemons = daemons
        self._hub = hub
        self._informers = hub.informers
        self._path = {master_party(info.name), master_party(via)}

    async def run(self, request: InjectRequest) -> Fault:
        """Checks, stores and carries out a request. Raises: ApiError."""
        is_for_leader = request.spec.leader
        fault_id = request.id or secrets.token_hex(4)
        validate_request(request)
        known = await self._store.read()
        earlier = records.find(known, fault_id)
        if is_for_leader:
            request.spec.master = earlier.fault.spec.master if earlier else self._info.name
        audit_request(fault_id, request)
        if earlier is not None:
            if earlier.fault.spec != request.spec:
                raise AlreadyExists(f"another fault has the id {fault_id}", kind="faults", name=fault_id)
            return records.view(earlier, self._store.now_ms())
        cluster = await self._cluster(known)
        daemons = await self._describe_machine(request.spec, cluster, known)
        plan = plans.plan_fault(request.spec, cluster, daemons, spare_master=request.spare_master)
        secret = secrets.token_bytes(32)

        def add(current: pb.Records) -> None:
            now_ms = self._store.now_ms()
            if records.find(current, fault_id) is not None:
                raise AlreadyExists(f"the fault {fault_id} is being injected", kind="faults", name=fault_id)
            records.check_within_reach(current, plan.executor, now_ms)
            active = [each.effect for each in records.active_records(current, now_ms)]
            verdict = guards.check(request, plan.effect, active, cluster)
            fault = Fault(
                id=fault_id,
                spec=request.spec,
                state=Fault.STARTING,
                user=CALLER.get().user.name,
                started_ms=now_ms,
                deadline_ms=now_ms + request.duration_ms,
                local=plan.is_local,
                warnings=[*plan.warnings, *verdict.warnings],
                breaks_quorum=verdict.breaks_quorum,
            )
            records.add(
                current, pb.Record(fault=fault, secret_hash=hash_of(secret), effect=plan.effect), now_ms
            )

        if request.dry_run:
            add(known)
            fault = records.get(known, fault_id).fault
            fault.ClearField("id")
            fault.ClearField("state")
            return fault
        fault = records.get(await self._store.update(add), fault_id).fault
        breaks_call = fault.breaks_quorum or not self._path.isdisjoint(
            (*plan.effect.stopped, *plan.effect.side)
        )
        order = pb.Order(
            id=fault_id,
            secret=secret,
            cluster=self._store.cluster_id(),
            duration_ms=request.duration_ms,
            pause_ms=_RESPONSE_MS if breaks_call else 0,
        )
        order.MergeFrom(plan.order)
        return await self._carry_out(order, plan.executor, cluster)

    async def _carry_out(self, order: pb.Order, executor: str, cluster: Cluster) -> Fault:
        store = self._store
        awaited_stage = pb.STAGE_READY if order.pause_ms else pb.STAGE_ACTIVE

        async def send() -> None:
            answer = await or_error(self._tell(executor, pb.Command(order=order), cluster))
            if isinstance(answer, pb.Daemon):
                return

            def fail(current: pb.Records) -> None:
                record = records.get(current, order.id)
                # Otherwise the order has arrived, and perhaps the fault itself has broken the answer.
                if record.stage == pb.STAGE_ORDERED:
                    report = pb.HolderReport(stage=pb.STAGE_FAILED, message=answer.message)
                    records.apply_report(record, report, store.now_ms())

            await store.update(fail)

        def is_decided(current: pb.Records) -> bool:
            record = records.get(current, order.id)
            return record.stage >= awaited_stage or records.is_over(records.view(record, store.now_ms()))

        sending = asyncio.create_task(send())
        try:
            async with asyncio.timeout(_OUTCOME_SECONDS):
                while True:
                    known = await store.wait(is_decided, 1.0)
                    if is_decided(known):
                        break
                    if sending.done():
                        sending.result()
        except TimeoutError:
            raise DeadlineExceeded(
                f"the machine has not reported whether the fault {order.id} has taken effect. It ends by "
                f"itself at its deadline, or with `orchestra chaos undo {order.id}`"
            ) from None
        finally:
            sending.cancel()
        fault = records.view(records.get(known, order.id), store.now_ms())
        if fault.state == Fault.FAILED:
            raise PreconditionFailed(fault.message)
        return fault

    async def _tell(self, party: str, command: pb.Command, cluster: Cluster) -> pb.Daemon:
        role, _, name = party.partition("/")
        if role == "node":
            return await self._daemons.tell_agent(name, command)
        address = None if name == self._info.name else cluster.masters[name].api_address
        return await self._daemons.tell_master(address, command)

    async def _describe_machine(
        self, spec: FaultSpec, cluster: Cluster, known: pb.Records
    ) -> dict[str, pb.Daemon]:
        """Returns the target's daemon, and the others on its machine that could carry out the fault."""
        target = plans.target_of(spec, cluster)
        if spec.master != self._info.name:
            for record in records.active_records(known, self._store.now_ms()):
                if guards.is_cut_off(target, [record.effect]):
                    raise records.out_of_reach(target, record.fault)
        daemons = {master_party(it.name): it.daemon for it in cluster.masters.values() if it.daemon}
        if spec.node:
            await self._daemons.await_agent(spec.node)
            daemons[target] = await self._daemons.tell_agent(spec.node, _DESCRIBE)
        elif target not in daemons:
            raise PreconditionFailed(f'master "{spec.master}" does not answer, so it can take no fault')
        elif spec.kind in (*NETWORK_KINDS, FaultSpec.POWER_OFF):
            for party in cluster.machine_of(target)[1:]:
                answer = await or_error(self._tell(party, _DESCRIBE, cluster))
                if isinstance(answer, pb.Daemon):
                    daemons[party] = answer
        return daemons

    async def _cluster(self, known: pb.Records) -> Cluster:
        members = self._members
        if members is None:
            masters = await self._masters_on_etcd()
        else:
            effects = [each.effect for each in records.active_records(known, self._store.now_ms())]
            listed = members.list_members().members
            masters = await asyncio.gather(*(self._member(each, effects) for each in listed))
        return Cluster(
            {each.name: each for each in masters},
            {each.metadata.name: each for each in self._informers.of(NODE).list()},
            has_external_store=members is None,
            volumes=self._informers.of(PERSISTENT_VOLUME).list(),
            classes=self._informers.of(STORAGE_CLASS).list(),
            mesh_members=self._hub.sites.mesh_members(),
        )

    async def _member(self, member: ClusterMember, effects: Sequence[pb.Effect]) -> Master:
        name = member.name or member.id
        is_own = name == self._info.name
        is_up = is_own or (member.active and not guards.is_cut_off(master_party(name), effects))
        daemon = None
        if is_own or (is_up and member.api_address):
            address = None if is_own else member.api_address
            answer = await or_error(self._daemons.tell_master(address, _DESCRIBE, _DESCRIBE_SECONDS))
            if isinstance(answer, pb.Daemon):
                daemon = answer
            else:
                is_up = is_own
        other_addresses = [*member.peer_addresses, member.etcd_address]
        return Master(name, member.api_address, other_addresses, not member.learner, is_up, daemon)

    async def _masters_on_etcd(self) -> list[Master]:
        """Asks each master for its name, which an external store lacks. A silent master is left out."""
        addresses = [None, *await self._info.live_addresses()]
        answers = await asyncio.gather(
            *(or_error(self._daemons.tell_master(each, _DESCRIBE, _DESCRIBE_SECONDS)) for each in addresses)
        )
        return [
            Master(answer.name, address or "", daemon=answer)
            for address, answer in zip(addresses, answers, strict=True)
            if isinstance(answer, pb.Daemon)
        ]
