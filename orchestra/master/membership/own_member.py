"""Maintains this master's own entry in the member list of the Raft group."""

import asyncio
from dataclasses import replace

from orchestra.aio.backoff import Backoff
from orchestra.api.grpc.members import hex_id
from orchestra.base.errors import ApiError
from orchestra.base.log import get_logger
from orchestra.master.settings import MasterSettings
from orchestra.store.kv.contract import StoreUnavailable
from orchestra.store.raft.encoding import configuration_from_wire
from orchestra.store.replication.member import Member
from orchestra.store.replication.membership import MemberInfo, MembershipRefused, PeerAddressExists
from orchestra.store.replication.network.hello import AskHello
from orchestra.store.replication.raft_loop.driver import MemberRemoved

log = get_logger("master")

# Back-off between attempts, the first and the longest.
PROMOTE_BACKOFF_MS = (100, 2_000)
PUBLISH_BACKOFF_MS = (100, 2_000)
CHECK_REMOVED_BACKOFF_MS = (500, 5_000)


class OwnMember:
    """The tasks that maintain this master's membership."""

    def __init__(self, settings: MasterSettings, member: Member, ask_hello: AskHello) -> None:
        self._settings = settings
        self._member = member
        self._ask_hello = ask_hello

    def _info(self) -> MemberInfo | None:
        return next(
            (info for info in self._member.membership() if hex_id(info.id) == self._member.member_id), None
        )

    async def publish(self, api_address: str, etcd_address: str) -> None:
        """Writes this master's three addresses to the member list, and retries until that succeeds.

        They are its peer address, that of its API, and that of its etcd-compatible API ("" if it has none).
        """
        # This is "" if Raft listens on no port.
        peer = self._settings.peer_advertise
        backoff = Backoff(*PUBLISH_BACKOFF_MS)
        last_logged_error = ""
        while peer:
            own = self._info()
            if own is None or tuple(own.peer_addresses) == (peer,):
                break
            try:
                await self._member.update_member(replace(own, peer_addresses=(peer,)))
                log.info("published a new peer address", address=peer)
            except (MembershipRefused, StoreUnavailable) as error:
                if isinstance(error, PeerAddressExists):
                    await self._take_over_address(peer)
                if str(error) != last_logged_error:
                    last_logged_error = str(error)
                    log.info("could not publish the peer address", address=peer, why=error)
                await asyncio.sleep(backoff.next_ms() / 1000)
        await self._member.publish_addresses(api_address, etcd_address)

    async def _take_over_address(self, peer: str) -> None:
        """Removes a peer address from another member's entry, if dialing it reaches this master.

        This happens if DHCP has given this machine an address that another master had before. That master
        publishes its own new address when it starts.
        """
        answer = (await self._ask_hello([peer], cluster=self._member.cluster_id))[peer]
        if isinstance(answer, ApiError) or hex_id(answer.member) != self._member.member_id:
            return
        for info in self._member.membership():
            if peer in info.peer_addresses and hex_id(info.id) != self._member.member_id:
                others = tuple(address for address in info.peer_addresses if address != peer)
                try:
                    await self._member.update_member(replace(info, peer_addresses=others))
                except (MembershipRefused, StoreUnavailable) as error:
                    log.info("could not take over an address", address=peer, member=info.name, why=error)

    async def promote(self) -> None:
        """Asks for this learner's promotion until it is a voting member."""
        backoff = Backoff(*PROMOTE_BACKOFF_MS)
        while True:
            own = self._info()
            if own is not None and own.is_voter:
                return
            try:
                await self._member.promote_member(int(self._member.member_id, 16))
            except (MembershipRefused, StoreUnavailable) as error:
                log.debug("not promoted yet", why=error)
                await asyncio.sleep(backoff.next_ms() / 1000)
            else:
                log.info("promoted to a voting member", master=self._settings.name)
                return

    async def watch_removal(self) -> None:
        """While there is no leader, asks the others whether this master was removed while it was down.

        Raises: MemberRemoved.
        """
        election = self._member.election
        backoff = Backoff(*CHECK_REMOVED_BACKOFF_MS)
        checks = 0
        try:
            while True:
                while election.leader is not None:
                    if checks > 1:
                        log.info("a master leads again", leader=election.leader.name)
                    checks = 0
                    backoff.reset()
                    await election.changed()
                await asyncio.sleep(backoff.next_ms() / 1000)
                # Raft's leader announces itself only when it has imported its control plane.
                if election.leader is None and not self._member.leader:
                    checks += 1
                    # At the first check an election may still be under way.
                    if checks == 2:
                        log.warning("no master leads: too few run, or they cannot reach each other")
                    await self._check_removed()
        except StoreUnavailable as error:
            log.debug("the store has closed", why=error)
            # If the store has closed because of a failure, such as a disk error, this raises the cause.
            await self._member.failed()

    async def _check_removed(self) -> None:
        """Raises MemberRemoved if a leader answers and does not list this master."""
        member = self._member
        own = int(member.member_id, 16)
        others = [info.peer_addresses for info in member.membership() if info.id != own]
        answers = await self._ask_hello(
            [address for addresses in others for address in addresses], cluster=member.cluster_id
        )
        for answer in answers.values():
            # Only the leader's own answer counts.
            if isinstance(answer, ApiError) or not answer.leader or answer.leader != answer.member:
                continue
            if own not in configuration_from_wire(answer.configuration).all_members:
                raise MemberRemoved(
                    f"{member.name} has been removed from the cluster. To add it again, move "
                    f"{self._settings.data_dir} away and start it with --join and another master's API "
                    "address"
                )
