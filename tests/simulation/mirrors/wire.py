"""The part of the DRBD model that needs both devices: handshake, replication, resynchronization, comparison.

Each function takes one small step, so that the caller can put faults between any two.
"""

from orchestra_agent.features.drbd.status import (
    CONNECTED,
    CONSISTENT,
    DISKLESS,
    INCONSISTENT,
    STAND_ALONE,
    UP_TO_DATE,
)
from tests.simulation.mirrors.disk import BLOCKS, Verdict, compare
from tests.simulation.mirrors.engine import (
    BITMAP_SOURCE,
    BITMAP_TARGET,
    CONNECTING,
    SYNC_SOURCE,
    SYNC_TARGET,
    VERIFY_SOURCE,
    Engine,
    Refused,
)


def can_meet(one: Engine, other: Engine) -> bool:
    """Whether two devices are waiting for each other, and packets pass between them."""
    if one.network is None or other.network is None or not one.connection == other.connection == CONNECTING:
        return False
    if one.copy.is_hung or other.copy.is_hung:
        return False
    do_match = one.network[:2] == (other.network.other_endpoint, other.network.own_endpoint)
    return do_match and one.environment.can_reach(one.node, other.node)


def shake_hands(one: Engine, other: Engine) -> bool:
    """Connects two devices that can meet. Returns False if `one` has refused, and so stands alone.

    The other side then either refuses too or only sees a closed socket, which the caller decides.
    """
    counters = one.environment.counters
    try:
        source, is_full = _negotiate(one, other)
    except Refused as refusal:
        counters[f"refused: {refusal}"] += 1
        one.disconnect()
        return False
    for engine, peer in ((one, other), (other, one)):
        if source is None and peer.disk == CONSISTENT and engine.is_suspended and engine.owes_new_uuid:
            # receive_state: "Aborting Connect, can not thaw IO with an only Consistent peer".
            counters["cannot thaw"] += 1
            engine.finish_without_peer()
            engine.begin_generation()
            engine.is_suspended_by_user = False
            return True
    if source is not None:
        counters["full resynchronization" if is_full else "partial resynchronization"] += 1
    socket = object()
    for engine, peer, peer_disk in ((one, other, other.disk), (other, one, one.disk)):
        if is_full:
            engine.copy.bitmap.update(range(BLOCKS))
        engine.partner = peer
        engine.socket = socket
        state = CONNECTED if source is None else BITMAP_SOURCE if engine is source else BITMAP_TARGET
        engine.change(connection=state, peer_disk=peer_disk)
    return True


def _negotiate(one: Engine, other: Engine) -> tuple[Engine | None, bool]:
    """Returns the source of the resynchronization, if any, and whether it is full (drbd_sync_handshake)."""
    assert one.network is not None
    assert other.network is not None
    if one.network.secret != other.network.secret:
        raise Refused("secret")
    if one.network.discards_own_data and other.network.discards_own_data:
        raise Refused("both discard their data")
    if one.is_primary and other.is_primary:
        raise Refused("two primaries")
    if DISKLESS in (one.disk, other.disk):
        for engine, peer in ((one, other), (other, one)):
            is_other_data = engine.copy.current_uuid != peer.copy.current_uuid
            if engine.is_primary and engine.disk == DISKLESS and is_other_data:
                raise Refused("other data")
        return None, False
    verdict = compare(one.copy, other.copy, is_primary=one.is_primary, is_other_primary=other.is_primary)
    if verdict is Verdict.UNRELATED:
        raise Refused("unrelated data")
    is_full = verdict in (Verdict.MUCH_NEWER, Verdict.MUCH_OLDER)
    if (one.disk == INCONSISTENT) != (other.disk == INCONSISTENT):
        source = other if one.disk == INCONSISTENT else one
        is_full |= verdict is Verdict.OLD_SPLIT_BRAIN
    elif verdict is Verdict.EQUAL:
        return None, False
    elif verdict in (Verdict.SPLIT_BRAIN, Verdict.OLD_SPLIT_BRAIN):
        if not (one.network.discards_own_data or other.network.discards_own_data):
            raise Refused("split brain")
        one.environment.counters["split brain resolved"] += 1
        source = other if one.network.discards_own_data else one
    else:
        source = one if verdict in (Verdict.NEWER, Verdict.MUCH_NEWER) else other
    target = other if source is one else one
    if source.disk == INCONSISTENT:
        raise Refused("inconsistent source")
    if target.is_primary and target.disk in (CONSISTENT, UP_TO_DATE):
        raise Refused("primary as the target")
    return source, is_full


def replicate(engine: Engine) -> bool:
    """Passes on a change of the other disk's state, a write, or its answer. Returns whether there was any."""
    other = engine.live_partner()
    if other is None:
        return False
    if other.disk != engine.peer_disk and (engine.connection == CONNECTED or other.disk == DISKLESS):
        engine.change(peer_disk=other.disk)
        return True
    if not engine.in_flight:
        return False
    write = engine.in_flight[0]
    if (engine if write.has_arrived else other).copy.is_hung:
        return False
    if write.has_arrived:
        engine.finish(write)
    else:
        write.has_arrived = True
        if engine.disk == DISKLESS and other.disk != DISKLESS:
            # receive_Data. The change of the state has arrived before this write.
            other.change(peer_disk=DISKLESS)
            other.copy.bitmap.add(write.block)
        write.is_on_peer_disk = other.store(write.block, write.value)
    return True


def synchronize(source: Engine) -> bool:
    """Advances the resynchronization or comparison that this device leads. Returns whether there is one."""
    target = source.live_partner()
    if target is None or DISKLESS in (source.disk, target.disk):
        return False
    if source.copy.is_hung or target.copy.is_hung:
        return False
    if source.connection == BITMAP_SOURCE:
        _begin_resynchronization(source, target)
    elif source.connection == SYNC_SOURCE:
        # A target requests no block that an unfinished write holds in its activity log (drbd_try_rs_begin_io).
        next_block = min(source.copy.bitmap | target.copy.bitmap, default=None)
        if any(write.block == next_block for write in target.in_flight):
            return False
        _copy_block(source, target)
    elif source.connection == VERIFY_SOURCE:
        busy = {write.block for write in (*source.in_flight, *target.in_flight)}
        for block in set(range(BLOCKS)) - busy:
            if source.copy.blocks[block] != target.copy.blocks[block]:
                source.copy.bitmap.add(block)
                target.copy.bitmap.add(block)
                source.environment.counters["difference found"] += 1
        source.change(connection=CONNECTED)
        target.change(connection=CONNECTED)
    else:
        return False
    return True


def _begin_resynchronization(source: Engine, target: Engine) -> None:
    source.copy.bitmap |= target.copy.bitmap
    target.copy.bitmap = set(source.copy.bitmap)
    uuid = next(source.environment.uuids)
    source.copy.set_bitmap_uuid(uuid)
    target.copy.current_uuid = uuid
    target.copy.bitmap_uuid = 0
    source.change(connection=SYNC_SOURCE)
    target.change(connection=SYNC_TARGET)


def _copy_block(source: Engine, target: Engine) -> None:
    """Copies one block, or ends the resynchronization (drbd_resync_finished)."""
    missing = source.copy.bitmap | target.copy.bitmap
    if missing:
        block = min(missing)
        if target.store(block, source.copy.blocks[block]):
            source.copy.bitmap.discard(block)
            target.copy.bitmap.discard(block)
        else:
            source.change(connection=CONNECTED)
            target.change(connection=CONNECTED)
        return
    source.copy.set_bitmap_uuid(0)
    target.copy.current_uuid = source.copy.current_uuid
    target.copy.history = source.copy.history
    for engine in (source, target):
        engine.change(connection=CONNECTED, disk=UP_TO_DATE, peer_disk=UP_TO_DATE)


def notice_dead_link(engine: Engine) -> bool:
    """Lets a ping time out. Returns whether the device has lost its connection by that."""
    if engine.connection in (STAND_ALONE, CONNECTING) or engine.live_partner() is not None:
        return False
    engine.lose_connection()
    return True
