"""Leader election with a Lease: start several copies, and only one of them works.

A leader that is stopped releases the Lease. One that is killed or cut off is replaced after LEASE_SECONDS.
One that was paused for that long may take another step before it notices. If that would do harm, make each
write conditional, as `client.update` is.
"""

import asyncio
import contextlib
import signal
import time
import uuid

from orchestra.base.errors import AlreadyExists, Conflict, DeadlineExceeded, TooManyRequests, Unavailable
from orchestra.client import Client
from orchestra.objects.kinds import LEASE
from orchestra.objects.times import micro_time_from_ns
from orchestra.pb import coordination, meta

NAMESPACE = "default"
NAME = "example-leader"
IDENTITY = str(uuid.uuid4())
LEASE_SECONDS = 15
# A leader that cannot renew for this long stops its work, well before another copy may take over.
RENEW_DEADLINE_SECONDS = 10
RETRY_SECONDS = 1
TEMPORARY_ERRORS = (Conflict, DeadlineExceeded, TooManyRequests, Unavailable)


async def work() -> None:
    while True:
        print("working", flush=True)
        await asyncio.sleep(5)


async def write(client: Client, lease: coordination.Lease, holder: str) -> None:
    """Raises Conflict if the Lease has changed since it was read, so only one candidate wins."""
    lease.spec.holderIdentity = holder
    lease.spec.leaseDurationSeconds = LEASE_SECONDS
    lease.spec.renewTime.CopyFrom(micro_time_from_ns(time.time_ns()))
    await client.update(lease)


async def acquire(client: Client) -> float:
    """Waits until this copy holds the Lease. Returns the time before its write, on the event loop's clock."""
    now = asyncio.get_running_loop().time
    # Machines' clocks differ, so a Lease expires when this copy has seen no change for its duration.
    version = ""
    changed_at = now()
    while True:
        with contextlib.suppress(*TEMPORARY_ERRORS):
            lease = await client.get(LEASE, NAMESPACE, NAME)
            if lease.metadata.resourceVersion != version:
                version = lease.metadata.resourceVersion
                changed_at = now()
            has_expired = now() - changed_at > lease.spec.leaseDurationSeconds
            if has_expired or lease.spec.holderIdentity in ("", IDENTITY):
                started_at = now()
                await write(client, lease, IDENTITY)
                # If the answer comes late, another copy may have taken over since.
                if now() - started_at < RENEW_DEADLINE_SECONDS:
                    return started_at
        await asyncio.sleep(RETRY_SECONDS)


async def renew(client: Client, acquired_at: float) -> None:
    """Returns when the Lease is lost."""
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout_at(acquired_at + RENEW_DEADLINE_SECONDS) as deadline:
            while True:
                await asyncio.sleep(RETRY_SECONDS)
                started_at = asyncio.get_running_loop().time()
                with contextlib.suppress(*TEMPORARY_ERRORS):
                    lease = await client.get(LEASE, NAMESPACE, NAME)
                    if lease.spec.holderIdentity != IDENTITY:
                        return
                    await write(client, lease, IDENTITY)
                    deadline.reschedule(started_at + RENEW_DEADLINE_SECONDS)


async def release(client: Client) -> None:
    """Lets another copy take over at once. If this fails, the Lease expires."""
    with contextlib.suppress(TimeoutError, *TEMPORARY_ERRORS):
        async with asyncio.timeout(RENEW_DEADLINE_SECONDS):
            while True:
                lease = await client.get(LEASE, NAMESPACE, NAME)
                if lease.spec.holderIdentity != IDENTITY:
                    return
                # A renewal that was cancelled may still take effect.
                with contextlib.suppress(Conflict):
                    await write(client, lease, "")


async def campaign() -> None:
    async with Client() as client:
        with contextlib.suppress(AlreadyExists):
            await client.create(coordination.Lease(metadata=meta.ObjectMeta(name=NAME, namespace=NAMESPACE)))
        try:
            while True:
                print("waiting for the Lease", flush=True)
                acquired_at = await acquire(client)
                async with asyncio.TaskGroup() as tasks:
                    working = tasks.create_task(work())
                    await renew(client, acquired_at)
                    working.cancel()
        finally:
            await release(client)


async def main() -> None:
    loop = asyncio.get_running_loop()
    task = asyncio.create_task(campaign())
    # Ctrl-C cancels the task, and so does SIGTERM, with which a pod is stopped.
    signal.signal(signal.SIGTERM, lambda number, frame: loop.call_soon_threadsafe(task.cancel))
    with contextlib.suppress(asyncio.CancelledError):
        await task


asyncio.run(main())
