"""Upgrades, reconfigures and reboots the hosts of a running cluster, one host at a time."""

import asyncio
from collections.abc import Collection, Mapping, Sequence
from contextlib import nullcontext
from dataclasses import dataclass, replace
from functools import partial

from orchestra.base.errors import OrchestraError
from orchestra.base.versions import is_too_old, too_old_message
from orchestra.hosts.fleet.bundles import releases
from orchestra.hosts.fleet.bundles.builder import BundleBuilder
from orchestra.hosts.fleet.operation import FleetOperation
from orchestra.hosts.fleet.plans import Settings, is_older
from orchestra.hosts.fleet.remote import RemoteHost, poll_until_ok
from orchestra.hosts.fleet.ssh.shell import Unreachable
from orchestra.hosts.services.layout import AGENT, MASTER
from orchestra.objects.pods import readiness


async def copy_release(bundles: BundleBuilder, remote: RemoteHost) -> str:
    """Copies a release to a host, without switching to it. Returns the release's name.

    Raises: OrchestraError.
    """
    remote.show_step(f"copying {await bundles.release()}")
    bundle = await bundles.for_host(remote.facts, is_local=remote.host.is_local)
    return await releases.unpack(remote.shell, bundle)


async def copy_upgrade(bundles: BundleBuilder, remote: RemoteHost) -> str:
    """Like `copy_release`, but returns "" if the host need not switch or restart.

    A host that has this build already switches only to the locked versions, or to a newer copy of Python.
    """
    installed = remote.installed
    if remote.relies_on_other_restic and is_older(installed.release, than=await bundles.release()):
        raise OrchestraError(
            "it is not upgraded, because the new release would not use its restic, and its backups would "
            "stop: give it the right restic first, or remove its own"
        )
    # `fallback` is set if an earlier upgrade was interrupted.
    if installed.fallback or releases.build_of(installed.release) != await bundles.release():
        return await copy_release(bundles, remote)
    try:
        bundle = await bundles.for_host(remote.facts, is_local=remote.host.is_local)
        if releases.is_downloaded(remote.facts.release_python) and not bundle.is_locked:
            return ""
        release = await releases.unpack(remote.shell, bundle)
    except Unreachable:
        raise
    except OrchestraError as error:
        remote.show_note(f"warning: its Python and libraries are not updated: {error}")
        return ""
    return "" if release == installed.release else release


@dataclass
class RollingChanges:
    """Changes hosts one at a time, and checks each host's health before it goes on to the next.

    All methods raise OrchestraError.
    """

    fleet: FleetOperation
    # How long a changed host must keep running to count as healthy.
    settle_seconds: float
    # Whether a host is drained before its services restart.
    drain: bool = False
    # Whether a drain also evicts pods that no controller owns.
    force: bool = False
    # Whether a host has failed to restart or failed its health check after a change. It stays False if a host
    # was only unreachable, or could not be drained.
    _was_unhealthy: bool = False

    async def upgrade(self, targets: Mapping[RemoteHost, str]) -> None:
        """Switches each host to the release that `targets` names for it, which has been copied there.

        If a host is not healthy with the new release, the hosts upgraded before it are rolled back too.
        """
        fleet = self.fleet
        if targets:
            await self._refuse_old_nodes()
        # Each upgraded host, with the release that it ran before.
        upgraded = list[tuple[RemoteHost, str]]()
        for remote in await fleet.in_restart_order(targets):
            # If `fallback` is still set, an earlier command was interrupted, and the current release may not
            # be healthy.
            former_release = remote.installed.fallback or remote.installed.release
            is_safe = await fleet.run_on(remote, fleet.cluster.wait_for_redundancy)
            if is_safe and await fleet.run_on(remote, partial(self.apply, release=targets[remote])):
                upgraded.append((remote, former_release))
                continue
            if self._was_unhealthy:
                for earlier, release in reversed(upgraded):
                    await fleet.run_on(earlier, partial(self.apply, release=release))
            return
        await fleet.run_on_each(targets, lambda each: releases.prune(each.shell))

    async def _refuse_old_nodes(self) -> None:
        """Protects the nodes that are not among the hosts, which upgraded masters would refuse."""
        for name, node in (await self.fleet.cluster.get_nodes()).items():
            version = node.status.nodeInfo.kubeletVersion
            if readiness.is_ready(node) and is_too_old(version):
                raise OrchestraError(too_old_message(f'the agent of node "{name}"', version))

    async def apply(
        self, remote: RemoteHost, release: str = "", settings: Mapping[str, Settings] = {}
    ) -> None:
        """Restarts a host's services with another release or other settings, and rolls back on failure.

        An empty `release` keeps the current one. `settings` has the new settings by role, and only those
        roles restart. If it is empty, all roles restart with their current settings.
        """
        cluster = self.fleet.cluster
        before = remote.installed
        former_release = before.fallback or before.release
        release = release or before.release
        async with cluster.drained(remote, force=self.force) if self.drain else nullcontext():
            if MASTER in before.roles:
                # Fails if another master is down already, since stopping this one could cost the quorum.
                await cluster.check_may_stop(remote.name)
            ready_pods = await self._ready_pods(remote)
            # The host records the release to roll back to, in case this command is interrupted.
            await remote.set_fallback(former_release)
            try:
                await self._restart(remote, release, settings or before.settings)
                await self._check_health(remote, ready_pods)
            except Unreachable:
                raise
            except OrchestraError as error:
                self._was_unhealthy = True
                remote.show_note(f"is not healthy: {error}")
                await self._restart(remote, former_release, before.settings)
                await remote.set_fallback("")
                settings_too = " and its former settings" if settings else ""
                raise OrchestraError(f"it is back on {former_release}{settings_too}") from error
            await remote.set_fallback("")
        remote.show_step(f"runs {release}")

    async def _restart(self, remote: RemoteHost, release: str, settings: Mapping[str, Settings]) -> None:
        if release != remote.installed.release:
            await releases.switch(remote.shell, release)
            remote.installed = replace(remote.installed, release=release)
        for role, role_settings in settings.items():
            if role_settings != remote.installed.settings[role]:
                await remote.configure(role, role_settings)
        for role in settings:
            remote.show_step(f"restarting its {role} with {release}")
            await remote.restart(role)
            await self.fleet.cluster.wait_until_in_cluster(remote.name, role)

    async def _ready_pods(self, remote: RemoteHost) -> set[str]:
        return {
            pod for pod, is_ready in (await self.fleet.cluster.pod_readiness(remote.name)).items() if is_ready
        }

    async def _check_health(self, remote: RemoteHost, ready_pods: Collection[str]) -> None:
        """Raises OrchestraError unless a changed host is healthy.

        A test pod must succeed on its node, and its services must keep their process ids for
        `settle_seconds`. The `ready_pods`, which were ready before the change, must be ready again or gone.
        """
        cluster = self.fleet.cluster
        remote.show_step("checking its health")
        pids = {role: await remote.pid(role) for role in remote.installed.roles}
        if AGENT in pids:
            await cluster.run_test_pod(remote)
        await asyncio.sleep(self.settle_seconds)

        async def why_not() -> str:
            """Returns why the host is not healthy yet, or "". A pod that no longer exists counts as ready."""
            pods = await cluster.pod_readiness(remote.name) if ready_pods else {}
            return next((f"the pod {pod} is not ready" for pod in ready_pods if not pods.get(pod, True)), "")

        await poll_until_ok(why_not, remote.timeout_seconds)
        for role, pid in pids.items():
            if not pid or await remote.pid(role) != pid:
                raise OrchestraError(f"its {role} has crashed: there, run `orchestra service logs {role}`")

    async def reboot(self, remotes: Sequence[RemoteHost]) -> None:
        """Reboots hosts one at a time, and stops at the first one that does not come back healthy."""
        for remote in await self.fleet.in_restart_order(remotes):
            if not await self.fleet.run_on(remote, self._reboot):
                return

    async def _reboot(self, remote: RemoteHost) -> None:
        if remote.host.is_local:
            # This command would end with the machine, and leave the node cordoned.
            raise OrchestraError(f"this command runs there: use `orchestra node reboot {remote.name}`")
        cluster = self.fleet.cluster
        ready_pods = await self._ready_pods(remote)
        await cluster.check_may_stop(remote.name)
        async with cluster.rebooting(remote, force=self.force):
            await remote.reboot()
            for role in remote.installed.roles:
                await cluster.wait_until_in_cluster(remote.name, role)
            # The node's Ready condition may date from before the reboot, so only a pod proves that it works.
            if AGENT in remote.installed.roles:
                await cluster.run_test_pod(remote)
        await self._check_health(remote, ready_pods)
        remote.show_step("rebooted")
