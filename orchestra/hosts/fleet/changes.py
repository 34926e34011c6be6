"""Changes hosts that serve, one at a time: another release, other settings, a reboot."""

import asyncio
from collections.abc import Collection, Mapping, Sequence
from contextlib import nullcontext
from dataclasses import replace
from functools import partial

from orchestra.base.errors import OrchestraError
from orchestra.base.records import dataclass
from orchestra.hosts.fleet.bundles import releases
from orchestra.hosts.fleet.bundles.maker import Bundles
from orchestra.hosts.fleet.operation import Operation
from orchestra.hosts.fleet.plans import Settings
from orchestra.hosts.fleet.remote import Remote, until
from orchestra.hosts.fleet.ssh.shell import Unreachable
from orchestra.hosts.services.layout import AGENT, MASTER


async def bring(bundles: Bundles, remote: Remote) -> str:
    """Installs a release on a host beside the running one, and returns its name.

    Raises: OrchestraError.
    """
    release = await bundles.release()
    remote.step(f"copying {release}")
    await releases.unpack(remote.shell, await bundles.for_host(remote.facts))
    return release


@dataclass
class Changes:
    """Upgrades, reconfigures and reboots hosts, and checks each one's health before it goes on.

    All methods raise OrchestraError.
    """

    fleet: Operation
    # How long a changed host must keep running to count as healthy.
    settle_seconds: float
    # Whether a host is drained before its services restart. A reboot always drains it.
    drain: bool = False
    # Whether a drain also ends pods that no controller owns.
    force: bool = False
    _was_unhealthy: bool = False

    async def upgrade(self, targets: Mapping[Remote, str]) -> None:
        """Moves each host to its release, one at a time.

        If a host is not healthy with the new release, the hosts upgraded before it are rolled back too.
        """
        fleet = self.fleet
        done = list[tuple[Remote, str]]()
        for remote in await fleet.in_turn(targets):
            former = remote.installed.fallback or remote.installed.release
            if await fleet.one(remote, partial(self.apply, release=targets[remote])):
                done.append((remote, former))
                continue
            if self._was_unhealthy:
                for earlier, release in reversed(done):
                    await fleet.one(earlier, partial(self.apply, release=release))
            return
        await fleet.each(targets, lambda each: releases.prune(each.shell))

    async def apply(self, remote: Remote, release: str = "", settings: Mapping[str, Settings] = {}) -> None:
        """Restarts a host's services with another release or settings, and rolls back if it is unhealthy."""
        control = self.fleet.control
        before = remote.installed
        former = before.fallback or before.release
        release = release or before.release
        async with control.drained(remote, force=self.force) if self.drain else nullcontext():
            if MASTER in before.roles:
                await control.check_may_stop(remote.name)
            ready = await self._ready_pods(remote)
            await remote.set_fallback(former)
            try:
                await self._restart(remote, release, settings or before.settings)
                await self._check(remote, ready)
            except Unreachable:
                raise
            except OrchestraError as error:
                self._was_unhealthy = True
                remote.note(f"is not healthy: {error}")
                await self._restart(remote, former, before.settings)
                await remote.set_fallback("")
                raise OrchestraError(
                    f"it is back on {former}" + " and its former settings" * bool(settings)
                ) from error
            await remote.set_fallback("")
        remote.step(f"runs {release}")

    async def _restart(self, remote: Remote, release: str, settings: Mapping[str, Settings]) -> None:
        if release != remote.installed.release:
            await releases.switch(remote.shell, release)
            remote.installed = replace(remote.installed, release=release)
        for role, own in settings.items():
            if own != remote.installed.settings[role]:
                await remote.configure(role, own)
        for role in settings:
            remote.step(f"restarting its {role} with {release}")
            await remote.restart(role)
            await self.fleet.control.until_in_cluster(remote.name, role)

    async def _ready_pods(self, remote: Remote) -> set[str]:
        return {pod for pod, is_ready in (await self.fleet.control.pods(remote.name)).items() if is_ready}

    async def _check(self, remote: Remote, ready: Collection[str]) -> None:
        """Raises OrchestraError unless a changed host is healthy.

        Its node must run a test pod, its services must not crash, and the pods in `ready`, which were ready
        before the change, must be ready again or gone.
        """
        control = self.fleet.control
        remote.step("checking its health")
        pids = {role: await remote.pid(role) for role in remote.installed.roles}
        if AGENT in pids:
            await control.try_pod(remote.name)
        await asyncio.sleep(self.settle_seconds)

        async def why_not() -> str:
            pods = await control.pods(remote.name) if ready else {}
            return next((f"the pod {pod} is not ready" for pod in ready if not pods.get(pod, True)), "")

        await until(why_not, remote.seconds)
        for role, pid in pids.items():
            if not pid or await remote.pid(role) != pid:
                raise OrchestraError(f"its {role} has crashed: there, run `orchestra service logs {role}`")

    async def reboot(self, remotes: Sequence[Remote]) -> None:
        """Reboots hosts one at a time, and stops at the first one that does not come back healthy."""
        for remote in await self.fleet.in_turn(remotes):
            if not await self.fleet.one(remote, self._reboot):
                return

    async def _reboot(self, remote: Remote) -> None:
        control = self.fleet.control
        ready = await self._ready_pods(remote)
        async with control.drained(remote, force=self.force):
            await control.check_may_stop(remote.name)
            await remote.reboot()
            for role in remote.installed.roles:
                await control.until_in_cluster(remote.name, role)
            # The node's status may date from before the reboot, so only a pod proves that it works.
            if AGENT in remote.installed.roles:
                await control.try_pod(remote.name)
        await self._check(remote, ready)
        remote.step("rebooted")
