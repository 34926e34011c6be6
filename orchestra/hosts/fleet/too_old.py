"""Refuses hosts whose release cannot run beside this one, and upgrades them once they are stopped.

Such hosts cannot take turns, and nothing rolls them back, because the new release migrates their data. So
the user stops them, `fleet upgrade` switches them without starting anything, and `fleet up` starts them.
"""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.base.versions import is_too_old, too_old_message
from orchestra.hosts.fleet import removal
from orchestra.hosts.fleet.bundles import releases
from orchestra.hosts.fleet.bundles.builder import BundleBuilder
from orchestra.hosts.fleet.operation import FleetOperation
from orchestra.hosts.fleet.remote import RemoteHost
from orchestra.hosts.fleet.rolling_changes import copy_release
from orchestra.hosts.services.layout import AGENT, MASTER

_STOP: Final = "orchestra service stop agent && orchestra service stop master"
FLEET_STEPS: Final = (
    f"orchestra fleet run --sudo -- '{_STOP}'",
    "orchestra fleet upgrade",
    "orchestra fleet up",
)
LOCAL_STEPS: Final = (
    f"sudo sh -c '{_STOP}'   # on every machine",
    "sudo python3 NEW_WHEEL/orchestra install --upgrade   # then on all masters at once, and on the nodes",
)


def old_version(remote: RemoteHost) -> str:
    """Returns a host's version if it is too old, or "". After an interrupted upgrade, `fallback` may run."""
    names = (remote.installed.release, remote.installed.fallback) if remote.installed.roles else ()
    return next((name.rpartition("-")[0] for name in names if is_too_old(name)), "")


def refuse_old_hosts(remotes: Sequence[RemoteHost], steps: Sequence[str] = FLEET_STEPS) -> None:
    """Raises OrchestraError if a host is too old. `steps` are the commands that stop and start it."""
    for remote in filter(old_version, remotes):
        commands = "".join(f"\n  {step}" for step in steps)
        raise OrchestraError(
            f"{too_old_message(remote.name, old_version(remote))}.\n"
            "To stop and start it, which restarts all pods and cannot be rolled back, save a snapshot with "
            f"its own release, and run these with the new one:{commands}"
        )


async def refuse_old_target(bundles: BundleBuilder) -> None:
    """Raises OrchestraError if the release that hosts are to get is too old."""
    release = await bundles.release()
    if is_too_old(release):
        raise OrchestraError(
            f"{release} is more than one release back: use its own `orchestra` to install it, and to restore "
            "a snapshot that it has saved"
        )


async def refuse_running_old_hosts(remotes: Sequence[RemoteHost], steps: Sequence[str] = FLEET_STEPS) -> None:
    """Like `refuse_old_hosts`, but lets a host pass if its services are stopped."""
    for remote in filter(old_version, remotes):
        for role in remote.installed.roles:
            if await remote.pid(role):
                refuse_old_hosts([remote], steps)


async def switch_stopped_hosts(
    fleet: FleetOperation, bundles: BundleBuilder, remotes: Sequence[RemoteHost]
) -> None:
    """Gives stopped hosts the new release, and switches none unless all have it. Raises: OrchestraError."""
    for remote in fleet.remotes:
        if remote.failure and MASTER in remote.host.roles:
            raise OrchestraError(f"the master of {remote.name} may still run: nothing is upgraded without it")
    copies = dict[RemoteHost, str]()

    async def copy(remote: RemoteHost) -> None:
        copies[remote] = await copy_release(bundles, remote)

    await fleet.run_on_each(remotes, copy)
    if len(copies) == len(remotes):
        await fleet.run_on_each(remotes, partial(_switch, copies))


async def _switch(copies: dict[RemoteHost, str], remote: RemoteHost) -> None:
    # The old spawner outlives its agent, and the new agent would refuse it.
    why = await removal.stop_pods_and_spawner(remote) if remote.installed.has_joined(AGENT) else ""
    if why:
        raise OrchestraError(f"its pods have not stopped: {why}")
    await releases.switch(remote.shell, copies[remote])
    remote.installed = replace(remote.installed, release=copies[remote])
    await remote.set_fallback("")
    remote.show_step(f"has {copies[remote]}, and is stopped")
