"""Mends a fleet whose machines have other addresses than its masters and agents know, as after DHCP."""

from orchestra.base.addresses import API_PORT, PEER_PORT, host_port
from orchestra.base.errors import OrchestraError
from orchestra.hosts.fleet.operation import Operation
from orchestra.hosts.fleet.plans import Settings
from orchestra.hosts.fleet.remote import Remote, until
from orchestra.hosts.services.layout import AGENT, MASTER
from orchestra.objects.pods.readiness import is_ready


async def move_masters(fleet: Operation) -> bool:
    """Restarts the masters whose machines have lost their address, and returns whether there were any.

    They restart together, because none of them can be checked before a majority is back.
    """
    moved = [each for each in fleet.working if each.has_moved]
    peers = [f"{each.name}={host_port(each.address, PEER_PORT)}" for each in _masters(fleet)]

    async def restart(remote: Remote) -> None:
        remote.step(f"moving its master from {remote.installed.address} to {remote.address}")
        address = host_port(remote.address, API_PORT)
        # Other changes of the inventory wait for their turn, in which they can be rolled back.
        settings = {
            **remote.installed.settings[MASTER],
            **remote.wanted_addresses(),
            "initial-cluster": peers,
        }
        await remote.configure(MASTER, settings)
        await remote.restart(MASTER)

        async def why_not() -> str:
            await fleet.control.until_in_cluster(remote.name, MASTER)
            is_known = (await fleet.control.members())[remote.name].address == address
            return "" if is_known else "the cluster does not have its new address"

        await until(why_not, remote.seconds)
        await remote.configure(MASTER, _without(settings, "initial-cluster"))

    await fleet.each(moved, restart)
    return bool(moved)


async def point_agents(fleet: Operation, *, all_of_them: bool) -> None:
    """Restarts agents with the masters' present addresses: all, or those that have stopped or are not ready.

    An agent that was away while the masters moved knows none that works. Pods run on.
    """
    agents = [each for each in fleet.working if each.installed.has_joined(AGENT)]
    ready = await _ready_nodes(fleet) if agents and not all_of_them else set()
    masters = [host_port(each.address, API_PORT) for each in _masters(fleet)]

    async def restart(remote: Remote) -> None:
        runs = bool(await remote.pid(AGENT))
        if runs and remote.name in ready:
            return
        remote.step("telling its agent where the masters are" if runs else "starting its agent")
        settings = _without(remote.installed.settings[AGENT] if runs else remote.wanted(AGENT), "master")
        await remote.configure(AGENT, {**settings, "master": masters})
        await remote.restart(AGENT)

        await fleet.control.until_connected(remote.name)
        await remote.configure(AGENT, settings)

    await fleet.each(agents, restart)


async def _ready_nodes(fleet: Operation) -> set[str]:
    try:
        return {node.metadata.name for node in await fleet.control.objects("nodes") if is_ready(node)}
    except OrchestraError as error:
        # Agents that have stopped are still worth starting, and those that run are left alone.
        fleet.say(f"warning: the cluster does not say which nodes are ready: {error}")
        return {each.name for each in fleet.remotes}


def _masters(fleet: Operation) -> list[Remote]:
    return [each for each in fleet.working if each.installed.has_joined(MASTER)]


def _without(settings: Settings, flag: str) -> Settings:
    return {name: value for name, value in settings.items() if name != flag}
