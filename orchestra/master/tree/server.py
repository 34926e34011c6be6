"""The actors that every master runs, whether or not it leads. Without a `vital` one it cannot serve."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from typing import TYPE_CHECKING

from orchestra.aio.actor import Actor, Factory, OnDemand
from orchestra.aio.loading import import_in_thread
from orchestra.aio.waiting import follow_clock_jumps
from orchestra.master.parts import MasterParts

if TYPE_CHECKING:
    from orchestra.store.replication.member import Member


def start_access_actors(parts: MasterParts) -> None:
    """Starts what the first writes to the store depend on."""
    start = parts.supervisor.start
    gate = parts.backend.gate
    start("credentials", gate.credential_cache.follow, vital=True)
    start("provider-users", gate.provider_users.run)
    start("roles", gate.authorizer.run, vital=True)
    # Ends the streaming calls whose callers have lost their credential or a permission.
    start("streams", gate.run, vital=True)
    # The nodes' Renew calls wait for the keys, and also report a jump of the clock.
    start("renewals", partial(follow_clock_jumps, parts.objects.clock, gate.keys.wake_waiters))
    start("keys", gate.credential_cache.maintain_trust, vital=True)
    start("audit", gate.audit.run)
    start("changes", partial(parts.changes.run, parts.services.insight.report_timeline_entries))
    start("image-copies", parts.registry.replicate)
    start("image-collector", parts.registry.clean_up)


def start_api_actors(parts: MasterParts) -> None:
    """Starts what the API depends on, before it listens."""
    parts.supervisor.start("ranges", parts.network.follow, vital=True)
    parts.supervisor.start("definitions", parts.objects.crd_cache.run, vital=True)


async def start_member_actors(parts: MasterParts) -> None:
    """Starts what announces this master to others, once its API listens. Raises: OrchestraError."""
    start = parts.supervisor.start
    settings = parts.live.value
    await parts.backend.start(
        parts.supervisor,
        settings.api_address(parts.port),
        serve_etcd=partial(_serve_etcd, parts) if settings.etcd_listen else None,
        remove_copies=parts.backups.remove_local_snapshots,
    )
    parts.backups.start_local_snapshots(parts.supervisor)
    if settings.virtual_ips:
        from orchestra.master.virtual_ip import listen_on_virtual_ips

        for address, election in (await listen_on_virtual_ips(parts)).items():
            start(f"virtual-ip/{address}", election.run)
    if settings.authentication and settings.authentication.path:
        from orchestra.master.authentication_file import follow_authentication_file

        follow = partial(follow_authentication_file, settings.authentication.path, parts.live)
        start("authentication-config", follow)
    start("planned-stop", parts.planned_stop.watch, restart=False)

    def control_plane() -> Factory[Actor]:
        from orchestra.master.tree.services import MasterServices

        return lambda: MasterServices(parts).leader_runner()

    # Elections prefer other masters until this one has loaded the code and filled its caches.
    parts.backend.set_cold(True)
    start("control-plane", OnDemand.at_once(control_plane), vital=True)


@asynccontextmanager
async def _serve_etcd(parts: MasterParts, member: "Member") -> AsyncIterator[str]:
    await import_in_thread("orchestra.features.etcd_api.server")
    from orchestra.features.etcd_api.server import EtcdServer

    settings = parts.live.value
    access = parts.backend.gate, parts.objects
    server = EtcdServer(member, progress_seconds=settings.progress_seconds, access=access)
    try:
        yield settings.etcd_address(await server.start(settings.etcd_listen))
    finally:
        await server.stop(grace_seconds=0.5)
