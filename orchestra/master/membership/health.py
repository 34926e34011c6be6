"""Checks the health of the masters in the Raft group, for `orchestra member list` and for Events.

The leader runs the checks. A follower is "active" if it has recently responded to the leader and its disk
accepts writes. Otherwise it is "silent", and the leader calls Hello to find out why.
"""

import asyncio
from collections.abc import Callable, Mapping
from typing import Final

from orchestra.apiserver.recorder import Recorder
from orchestra.pb import coordination
from orchestra.store.replication.health import SLOW_DISK, TOO_OLD, MemberCondition, diagnose_silent_member
from orchestra.store.replication.member import Member
from orchestra.store.replication.membership import MemberInfo
from orchestra.store.replication.network.hello import AskHello

CHECK_INTERVAL_SECONDS: Final = 2.0
HELLO_TIMEOUT_SECONDS: Final = 1.0
# An Event is recorded only after this many consecutive checks with the same result. So a master that restarts
# quickly causes no Event.
CHECKS_BEFORE_EVENT: Final = 2
# The reason of the Event for a master that has recovered.
HEALTHY: Final = "MasterHealthy"


class MemberHealth:
    """Finds the problems (conditions) of this member and, while it leads, of all other members."""

    def __init__(
        self, member: Member, ask_hello: AskHello, refusals: Callable[[], Mapping[int, str]]
    ) -> None:
        """`refusals` returns why some members are too old, by their ids."""
        self._refusals = refusals
        self._member = member
        self._ask_hello = ask_hello
        self._own_id = int(member.member_id, 16)
        # By member id: the last check's diagnosis of each silent member.
        self._diagnoses: dict[int, MemberCondition] = {}
        # By member id: the condition's `reason` at the last check ("" if healthy), and how many consecutive
        # checks have found that reason.
        self._checks: dict[int, tuple[str, int]] = {}
        # By member id: the reason of the last Event, or "" if that reported a recovery.
        self._recorded: dict[int, str] = {}

    def conditions(self) -> Mapping[int, MemberCondition]:
        """The conditions of unhealthy members, by id.

        This member is unhealthy if its disk is full, stalled or slow. Another member is unhealthy if it is
        silent, or "lagging": it responds, but has a slow disk or is far behind the leader's log.
        """
        own = self._member.disk_condition()
        active = self._member.active_member_ids() or ()
        # A member may have come back since the last check.
        silent = {id_: condition for id_, condition in self._diagnoses.items() if id_ not in active}
        too_old = {id_: MemberCondition(TOO_OLD, why) for id_, why in self._refusals().items()}
        return {
            **self._member.lagging_followers(),
            **silent,
            **too_old,
            **({self._own_id: own} if own else {}),
        }

    async def run(self, recorder: Recorder) -> None:
        """Checks the other members until cancelled, and records events. Only the leader runs it."""
        try:
            while True:
                await self._check()
                self._record(recorder)
                await asyncio.sleep(CHECK_INTERVAL_SECONDS)
        finally:
            self._diagnoses = {}
            self._checks = {}
            self._recorded = {}

    async def _check(self) -> None:
        member = self._member
        active = member.active_member_ids()
        silent = [
            info
            for info in member.membership()
            if active is not None and info.started and info.id not in active and info.peer_addresses
        ]
        found = await asyncio.gather(*(self._diagnose(info) for info in silent))
        self._diagnoses = {info.id: condition for info, condition in zip(silent, found, strict=True)}

    async def _diagnose(self, info: MemberInfo) -> MemberCondition:
        """Probes all peer addresses of a silent member, and returns the diagnosis."""
        answers = await self._ask_hello(
            info.peer_addresses,
            cluster=self._member.cluster_id,
            member=info.id,
            timeout_seconds=HELLO_TIMEOUT_SECONDS,
        )
        conditions = {
            address: diagnose_silent_member(info.id, address, answer) for address, answer in answers.items()
        }
        # An address may be unreachable, or belong to another master by now. So prefer an address at which the
        # silent member itself has answered. If there is none, use the first address.
        from_member_itself = (
            conditions[address]
            for address, answer in answers.items()
            if not isinstance(answer, Exception) and answer.member == info.id
        )
        return next(from_member_itself, conditions[info.peer_addresses[0]])

    def _record(self, recorder: Recorder) -> None:
        """Records an event when a master becomes unhealthy, and when it is healthy again."""
        conditions = self.conditions()
        for info in self._member.membership():
            condition = conditions.get(info.id)
            reason = condition.reason if condition else ""
            before, checks = self._checks.get(info.id, ("", 0))
            checks = checks + 1 if before == reason else 1
            self._checks[info.id] = reason, checks
            if checks < CHECKS_BEFORE_EVENT or self._recorded.get(info.id, "") == reason:
                continue
            previous_reason = self._recorded.get(info.id)
            self._recorded[info.id] = reason
            if condition is not None:
                recorder.record(
                    _subject(info), "Warning", condition.reason, f"master {info.name}: {condition.problem}"
                )
            else:
                recovery = (
                    "has a disk that keeps up" if previous_reason == SLOW_DISK else "follows the leader"
                )
                recorder.record(_subject(info), "Normal", HEALTHY, f"master {info.name} {recovery} again")


def _subject(info: MemberInfo) -> coordination.Lease:
    """Returns a Lease with a master's name, to serve as the involvedObject of Events about that master.

    This Lease is never stored. The kind was chosen because Kubernetes represents each API server by a Lease.
    """
    lease = coordination.Lease()
    lease.metadata.name = info.name or f"{info.id:016x}"
    lease.metadata.namespace = "default"
    return lease
