"""A model of one DRBD 8.4 device in one kernel, with the options that the agent's `drbd.py` sets.

The public methods are drbdsetup's commands, and a pod's write. `wire.py` has everything that needs both
devices. The behavior is that of Linux's drivers/block/drbd, whose functions the comments name.
`./scripts/vm mirror-model` compares the model with the real driver.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from itertools import count
from typing import NamedTuple

from orchestra_agent.features.drbd.status import (
    CONNECTED,
    CONSISTENT,
    DISKLESS,
    INCONSISTENT,
    OUTDATED,
    STAND_ALONE,
    UP_TO_DATE,
    Device,
)
from tests.simulation.mirrors.disk import ACTIVE_BLOCKS, JUST_CREATED, Copy, Fault

UNKNOWN = "DUnknown"
CONNECTING = "WFConnection"
# The states of a connection during a resynchronization and a comparison, for the source and the target.
BITMAP_SOURCE, BITMAP_TARGET = "WFBitMapS", "WFBitMapT"
SYNC_SOURCE, SYNC_TARGET = "SyncSource", "SyncTarget"
VERIFY_SOURCE, VERIFY_TARGET = "VerifyS", "VerifyT"
_RESYNCING = (BITMAP_SOURCE, BITMAP_TARGET, SYNC_SOURCE, SYNC_TARGET)
_DISK_ORDER = (DISKLESS, INCONSISTENT, OUTDATED, UNKNOWN, CONSISTENT, UP_TO_DATE)
# The states of the two disks that a connection's state implies (sanitize_state). They even override the
# result of a failed write.
_IMPLIED_DISKS = {
    BITMAP_SOURCE: (UP_TO_DATE, CONSISTENT),
    BITMAP_TARGET: (OUTDATED, UP_TO_DATE),
    SYNC_SOURCE: (UP_TO_DATE, INCONSISTENT),
    SYNC_TARGET: (INCONSISTENT, UP_TO_DATE),
    VERIFY_SOURCE: (UP_TO_DATE, UP_TO_DATE),
    VERIFY_TARGET: (UP_TO_DATE, UP_TO_DATE),
}


class Refused(Exception):
    """drbdsetup has failed."""


@dataclass(eq=False)
class Write:
    """One write of a pod. `done` is called with whether it has succeeded."""

    block: int
    value: int
    done: Callable[["Write", bool], None]
    is_on_own_disk: bool = False
    has_arrived: bool = False
    is_on_peer_disk: bool = False


class Network(NamedTuple):
    """The arguments of `drbdsetup connect`."""

    own_endpoint: str
    other_endpoint: str
    secret: str
    discards_own_data: bool


@dataclass
class Environment:
    """What all devices of one simulation share."""

    # Whether packets pass between two nodes, given by their names.
    can_reach: Callable[[str, str], bool]
    uuids: Iterator[int] = field(default_factory=lambda: count(1))
    # How often each notable path was taken.
    counters: Counter[str] = field(default_factory=Counter)


class Engine:
    """A device with an attached copy. After a crash or `drbdsetup down`, call `vanish` and drop it."""

    # The resource's option --on-no-data-accessible=suspend-io.
    blocks_without_data = True

    def __init__(self, node: str, copy: Copy, environment: Environment) -> None:
        self.node = node
        self.copy = copy
        self.environment = environment
        self.connection = STAND_ALONE
        self.network: Network | None = None
        # The other device, and an object that identifies the TCP connection. Both are None while this side
        # knows that it is disconnected.
        self.partner: Engine | None = None
        self.socket: object = None
        self.is_primary = False
        self.blocks_without_peer = True
        self.detaches_on_error = False
        # The reasons for a suspension: `suspend-io`, a lost connection, and no up-to-date disk at all.
        self.is_suspended_by_user = False
        self.is_suspended_by_fencing = False
        self.is_suspended_without_data = False
        # DRBD's flag NEW_CUR_UUID: a new generation begins if the writes continue without the peer.
        self.owes_new_uuid = False
        # The writes that wait for the peer, and those that were submitted during a suspension.
        self.in_flight: list[Write] = []
        self.postponed: list[Write] = []
        # Whether a failed write has left the metadata consistent.
        self.has_unrecorded_error = False
        # drbdmeta apply-al, and drbd_adm_attach.
        if copy.was_primary:
            copy.bitmap.update(copy.active)
            copy.is_crashed_primary = True
        copy.active = []
        self.peer_disk = OUTDATED if copy.is_peer_outdated else UNKNOWN
        self.disk = INCONSISTENT
        if copy.is_consistent:
            complete = UP_TO_DATE if copy.is_peer_outdated else CONSISTENT
            self.disk = complete if copy.was_up_to_date else OUTDATED
        self._write_flags()

    @property
    def is_connected(self) -> bool:
        """Whether this side believes that it has a connection."""
        return self.connection not in (STAND_ALONE, CONNECTING)

    @property
    def is_suspended(self) -> bool:
        """Whether new reads and writes wait."""
        return self.is_suspended_by_user or self.is_suspended_by_fencing or self.is_suspended_without_data

    def live_partner(self) -> "Engine | None":
        """Returns the other device if the connection really works."""
        other = self.partner
        if other is None or other.socket is not self.socket:
            return None
        return other if self.environment.can_reach(self.node, other.node) else None

    def status(self) -> Device:
        """Returns the device's entry in /proc/drbd."""
        out_of_sync = 0 if self.disk == DISKLESS else len(self.copy.bitmap) * 4096
        return Device(
            self.connection, self.is_primary, self.disk, self.peer_disk, self.is_suspended, out_of_sync
        )

    def _is_exposed(self) -> bool:
        is_peer_in_doubt = self.peer_disk in (UNKNOWN, CONSISTENT, UP_TO_DATE)
        return self.is_primary and not self.is_connected and is_peer_in_doubt

    def _lacks_data(self) -> bool:
        return self.is_primary and UP_TO_DATE not in (self.disk, self.peer_disk)

    def change(self, *, connection: str = "", disk: str = "", peer_disk: str = "") -> None:
        """Changes the state, with the consequences of sanitize_state and after_state_ch."""
        was_exposed = self._is_exposed()
        lacked_data = self._lacks_data()
        was_connected = self.is_connected
        had_both = self.disk == self.peer_disk == UP_TO_DATE
        old_peer_disk = self.peer_disk
        self.connection = connection or self.connection
        self.disk = disk or self.disk
        self.peer_disk = peer_disk or self.peer_disk
        self._sanitize()
        if self.blocks_without_peer and self._is_exposed() and not was_exposed:
            self.is_suspended_by_fencing = True
            self.environment.counters["freeze"] += 1
        if self.blocks_without_data and self._lacks_data() and not lacked_data:
            self.is_suspended_without_data = True
        if self.disk == self.peer_disk == UP_TO_DATE and not had_both:
            self.copy.is_crashed_primary = False
        self._write_flags()
        if self.is_connected and not was_connected:
            self._thaw()
        # lost_contact_to_peer_data
        had_contact = old_peer_disk in (INCONSISTENT, CONSISTENT, UP_TO_DATE)
        is_lost = self.peer_disk in ((DISKLESS, UNKNOWN) if had_contact else ())
        is_lost |= old_peer_disk == UNKNOWN and self.peer_disk == DISKLESS
        has_writer = self.is_primary or (self.partner is not None and self.partner.is_primary)
        if is_lost and has_writer and not self.copy.bitmap_uuid and self.disk == UP_TO_DATE:
            if self.is_suspended:
                self.owes_new_uuid = True
            else:
                self.begin_generation()

    def _sanitize(self) -> None:
        if not self.is_connected:
            self.partner = None
            self.socket = None
            if self.peer_disk not in (INCONSISTENT, OUTDATED):
                self.peer_disk = UNKNOWN
            return
        if DISKLESS in (self.disk, self.peer_disk):
            self.connection = CONNECTED
        if self.disk in (CONSISTENT, OUTDATED):
            self.disk = UP_TO_DATE
        if self.peer_disk in (CONSISTENT, OUTDATED):
            self.peer_disk = UP_TO_DATE
        disk, peer_disk = _IMPLIED_DISKS.get(self.connection, (self.disk, self.peer_disk))
        if self.connection == BITMAP_SOURCE:
            peer_disk = min(peer_disk, self.peer_disk, key=_DISK_ORDER.index)
        elif self.connection == BITMAP_TARGET:
            disk = min(disk, self.disk, key=_DISK_ORDER.index)
        self.disk = disk
        self.peer_disk = peer_disk

    def _write_flags(self) -> None:
        if self.disk != DISKLESS:
            self.copy.is_consistent = self.disk != INCONSISTENT
            self.copy.was_up_to_date = self.disk in (CONSISTENT, UP_TO_DATE)
            self.copy.is_peer_outdated = self.peer_disk in (INCONSISTENT, OUTDATED)
            self.copy.was_primary = self.is_primary

    def _thaw(self) -> None:
        """Sends the unfinished writes again on a new connection."""
        if self.is_suspended_by_fencing:
            self.owes_new_uuid = False
            self.environment.counters["thaw on reconnection"] += 1
        self.is_suspended_by_fencing = False
        self.is_suspended_without_data = False
        for write in self.in_flight:
            write.has_arrived = False
        self._submit_postponed()

    def begin_generation(self) -> None:
        """drbd_uuid_new_current."""
        self.copy.bitmap_uuid = self.copy.current_uuid
        self.copy.current_uuid = next(self.environment.uuids)
        self.owes_new_uuid = False

    def lose_connection(self, new_state: str = CONNECTING) -> None:
        """Notices that the connection is gone (conn_disconnect)."""
        self.change(connection=new_state)
        if new_state == STAND_ALONE:
            self.network = None
        if self.disk in (DISKLESS, INCONSISTENT) and self.peer_disk == UNKNOWN:
            # conn_try_outdate_peer: "Not fencing peer, I'm not even Consistent myself."
            self.is_suspended_by_fencing = False
        if not self.is_suspended:
            self.finish_without_peer()
            self._submit_postponed()

    def vanish(self) -> None:
        """Ends the device without finishing any write."""
        self.socket = None

    def write(self, write: Write) -> None:
        """Submits a write (drbd_send_and_submit)."""
        if self.is_suspended:
            self.postponed.append(write)
            return
        if not self.is_primary or self._lacks_data():
            write.done(write, False)
            return
        is_replicated = self.peer_disk == UP_TO_DATE or self.connection in _RESYNCING
        if self.disk != DISKLESS:
            active = [block for block in self.copy.active if block != write.block]
            unfinished = {each.block for each in self.in_flight}
            recent = active[-(ACTIVE_BLOCKS - 1) :]
            self.copy.active = [block for block in active if block in unfinished or block in recent]
            self.copy.active.append(write.block)
            write.is_on_own_disk = self.store(write.block, write.value)
        self.in_flight.append(write)
        if not is_replicated and (write.is_on_own_disk or not self.is_suspended):
            self.finish(write)

    def store(self, block: int, value: int) -> bool:
        """Writes a block to the local disk. Returns whether that has worked (__drbd_chk_io_error)."""
        if self.disk == DISKLESS:
            return False
        if self.copy.fault is None:
            self.copy.blocks[block] = value
            return True
        self.environment.counters["disk error"] += 1
        if self.detaches_on_error or self.copy.fault is Fault.DATA_AND_METADATA:
            self.change(disk=DISKLESS)
        else:
            self.copy.bitmap.add(block)
            self.change(disk=INCONSISTENT)
        if self.copy.is_consistent:
            self.has_unrecorded_error = True
        return False

    def finish(self, write: Write) -> None:
        """Answers the pod. One good disk is enough for a success (drbd_req_complete)."""
        self.in_flight.remove(write)
        if not (write.is_on_own_disk and write.is_on_peer_disk) and self.disk != DISKLESS:
            self.copy.bitmap.add(write.block)
        write.done(write, write.is_on_own_disk or write.is_on_peer_disk)

    def finish_without_peer(self) -> None:
        """Answers all writes that wait for the peer (tl_clear)."""
        for write in list(self.in_flight):
            write.is_on_peer_disk = False
            self.environment.counters["blocked write finished alone"] += 1
            self.finish(write)

    def _submit_postponed(self) -> None:
        if not self.is_suspended:
            writes, self.postponed = self.postponed, []
            for write in writes:
                self.write(write)

    def connect(self, network: Network) -> None:
        """drbdsetup connect."""
        if self.connection != STAND_ALONE or (network.discards_own_data and self.is_primary):
            raise Refused("connect")
        self.network = network
        self.change(connection=CONNECTING)

    def disconnect(self) -> None:
        """drbdsetup disconnect --force."""
        if self.connection != STAND_ALONE:
            self.lose_connection(STAND_ALONE)

    def set_options(
        self, *, blocks_without_peer: bool | None = None, detaches_on_error: bool | None = None
    ) -> None:
        """drbdsetup disk-options, with --fencing and --on-io-error."""
        if self.disk == DISKLESS:
            raise Refused("disk-options")
        if blocks_without_peer is not None:
            self.blocks_without_peer = blocks_without_peer
        if detaches_on_error is not None:
            self.detaches_on_error = detaches_on_error

    def initialize(self) -> None:
        """drbdsetup new-current-uuid --clear-bitmap, on a connected device."""
        if self.connection != CONNECTED or self.disk == DISKLESS or self.copy.current_uuid != JUST_CREATED:
            raise Refused("new-current-uuid")
        uuid = next(self.environment.uuids)
        for engine in (self, self.live_partner()):
            if engine is not None:
                engine.copy.current_uuid = uuid
                engine.copy.bitmap.clear()
                engine.change(disk=UP_TO_DATE, peer_disk=UP_TO_DATE)

    def _ask_partner(self) -> "Engine | None":
        """Returns the other device for a change that needs its consent. Asking reveals a dead link."""
        if self.is_connected and self.live_partner() is None:
            self.lose_connection()
        return self.partner

    def promote(self, *, by_force: bool = False) -> None:
        """drbdsetup primary (drbd_set_role and is_valid_state)."""
        if self.is_primary:
            return
        other = self._ask_partner()
        is_forced = by_force and self.disk in (INCONSISTENT, OUTDATED, CONSISTENT)
        if other is not None:
            is_allowed = not other.is_primary and UP_TO_DATE in (self.disk, self.peer_disk)
        else:
            is_fenced = self.blocks_without_peer and self.peer_disk == UNKNOWN
            is_allowed = not is_fenced and (is_forced or self.disk in (CONSISTENT, UP_TO_DATE))
        if not is_allowed:
            raise Refused("primary")
        if other is None:
            self.disk = UP_TO_DATE
        self.is_primary = True
        self._write_flags()
        if self.network is not None:
            self.network = self.network._replace(discards_own_data=False)
        if is_forced or ((other is None or self.peer_disk == DISKLESS) and not self.copy.bitmap_uuid):
            self.begin_generation()

    def demote(self) -> None:
        """drbdsetup secondary. An unfinished write keeps the device open."""
        if self.in_flight or self.postponed:
            raise Refused("secondary")
        self.is_primary = False
        self._write_flags()

    def suspend(self) -> None:
        """drbdsetup suspend-io."""
        self.is_suspended_by_user = True

    def resume(self) -> None:
        """drbdsetup resume-io (drbd_adm_resume_io)."""
        if self.owes_new_uuid and self.disk != DISKLESS:
            self.begin_generation()
        self.owes_new_uuid = False
        self.is_suspended_by_user = False
        self.is_suspended_by_fencing = False
        self.is_suspended_without_data = False
        if not self.is_connected:
            self.finish_without_peer()
        self._submit_postponed()

    def detach(self) -> None:
        """drbdsetup detach --force. The metadata stays as it is, like after a crash."""
        self.change(disk=DISKLESS)

    def verify(self) -> None:
        """drbdsetup verify."""
        other = self._ask_partner()
        if other is None or self.connection != CONNECTED or DISKLESS in (self.disk, other.disk):
            raise Refused("verify")
        self.change(connection=VERIFY_SOURCE)
        other.change(connection=VERIFY_TARGET)
