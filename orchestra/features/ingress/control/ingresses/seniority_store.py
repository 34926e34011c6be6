"""Saves in which order namespaces have come to protected or shared hosts, so that it outlives a leader.

`route_table/seniority.py` explains these lists. Each is one key in the key-value store, and no API object, so
that no user can change it.
"""

import asyncio
import json
from typing import Final

from orchestra.base.errors import DeadlineExceeded, Unavailable
from orchestra.base.log import get_logger
from orchestra.features.ingress.control.context import Edge
from orchestra.features.ingress.control.route_table import HostKey
from orchestra.features.ingress.control.route_table.seniority import ARRIVAL_BYTES
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import DeleteRange, Op, Put, Range

log = get_logger("ingress")

# The rest of a key is the HostKey as a JSON list. The value is the concatenation of the host's arrivals.
_PREFIX: Final = b"/orchestra/routes/seniority/"
# The most keys in one read or one transaction, and the size from which a transaction gets no further key.
_BATCH_KEYS: Final = 100
_BATCH_BYTES: Final = 256 * 1024
_RETRY_SECONDS: Final = 0.2


async def restore_seniority(edge: Edge) -> None:
    """Gives the route table the lists of the previous leader. It waits until the store can be read."""
    if edge.table.seniority.is_recording:
        # The controller has been restarted, and the table's lists are newer than the stored ones.
        return
    store = edge.context.objects.guarded_store
    lists = {}
    start: bytes | None = _PREFIX
    while start is not None:
        try:
            page = await store.range(Range(start, prefix_end(_PREFIX), limit=_BATCH_KEYS))
        except (Unavailable, DeadlineExceeded) as error:
            log.info("cannot read the seniority of shared hosts yet", why=error)
            await asyncio.sleep(_RETRY_SECONDS)
            continue
        for kv in page.kvs:
            try:
                key = HostKey(*json.loads(kv.key.removeprefix(_PREFIX)))
            except (ValueError, TypeError) as error:
                log.warning("skipping a record that cannot be read", key=kv.key, why=error)
                continue
            offsets = range(0, len(kv.value), ARRIVAL_BYTES)
            lists[key] = [kv.value[offset : offset + ARRIVAL_BYTES] for offset in offsets]
        start = page.kvs[-1].key + b"\0" if page.more else None
    edge.table.seniority.restore(lists)
    edge.table.merge_again(lists)


async def save_seniority(edge: Edge) -> None:
    """Lets the route table update its lists, and stores each change. Runs until it is cancelled."""
    seniority = edge.table.seniority
    has_changes = asyncio.Event()
    seniority.changed = has_changes.set
    await edge.wait_initial_sync()
    if not seniority.is_recording:
        edge.table.start_recording_seniority()
    while True:
        has_changes.clear()
        while seniority.unsaved:
            try:
                await _save_batch(edge)
            except (Unavailable, DeadlineExceeded) as error:
                log.info("cannot save the seniority of shared hosts yet", why=error)
                await asyncio.sleep(_RETRY_SECONDS)
        await has_changes.wait()


async def _save_batch(edge: Edge) -> None:
    seniority = edge.table.seniority
    written = {}
    operations: list[Op] = []
    size = 0
    for key in seniority.unsaved:
        written[key] = seniority.lists.get(key)
        value = b"".join(seniority.lists.get(key, ()))
        stored_key = _PREFIX + json.dumps(key).encode()
        operations.append(Put(stored_key, value) if value else DeleteRange(stored_key))
        size += len(value)
        if len(operations) == _BATCH_KEYS or size >= _BATCH_BYTES:
            break
    await edge.context.objects.guarded_store.commit(compare=(), ops=operations)
    for key, arrivals in written.items():
        # A list that has changed again during the commit has to be written once more.
        if seniority.lists.get(key) is arrivals:
            del seniority.unsaved[key]
