"""Repairs a cluster after its masters' machines have got new IP addresses, for example from DHCP.

Masters know each other by address, and agents remember the masters' addresses. `fleet up` restarts both with
an extra flag that has the new addresses: `initial-cluster` for a master, and `master` for an agent. The flag
is removed again afterwards.
"""

from orchestra.base.addresses import API_PORT, PEER_PORT, host_port
from orchestra.base.errors import OrchestraError
from orchestra.hosts.fleet.operation import FleetOperation
from orchestra.hosts.fleet.plans import Settings
from orchestra.hosts.fleet.remote import RemoteHost, poll_until_ok
from orchestra.hosts.services.layout import AGENT, MASTER
from orchestra.objects.pods.readiness import is_ready


async def readdress_masters(fleet: FleetOperation) -> bool:
    """Restarts the masters whose machines have new addresses, and returns whether there were any.

    They restart in parallel, because a restarted master cannot become healthy until a majority of the masters
    can reach each other again.
    """
    moved = [each for each in fleet.working if each.has_moved]
    peers = [f"{each.name}={host_port(each.address, PEER_PORT)}" for each in _working_masters(fleet)]

    async def restart(remote: RemoteHost) -> None:
        remote.show_step(f"moving its master from {remote.installed.address} to {remote.address}")
        address = host_port(remote.address, API_PORT)
        # Only addresses change here. A later step of `fleet up` applies other settings, with a rollback on
        # failure.
        settings = {**remote.moved_master_settings(), "initial-cluster": peers}
        await remote.configure(MASTER, settings)
        await remote.restart(MASTER)

        async def why_not() -> str:
            """Returns what is still wrong, or "" once the master is back with its new address."""
            await fleet.cluster.wait_until_in_cluster(remote.name, MASTER)
            is_known = (await fleet.cluster.get_members())[remote.name].address == address
            return "" if is_known else "the cluster does not have its new address"

        await poll_until_ok(why_not, remote.timeout_seconds)
        # The cluster has stored the address, so the temporary flag is no longer needed.
        await remote.configure(MASTER, _without(settings, "initial-cluster"))

    await fleet.run_on_each(moved, restart)
    return bool(moved)


async def redirect_agents(fleet: FleetOperation, *, all_agents: bool) -> None:
    """Restarts agents with the masters' current addresses. Their pods keep running.

    Without `all_agents`, it restarts only those that are stopped or whose node is not Ready. Such an agent
    may have been offline while the masters' addresses changed, and then knows no working address.
    """
    agents = [each for each in fleet.working if each.installed.has_joined(AGENT)]
    ready = await _ready_nodes(fleet) if agents and not all_agents else set()
    masters = [host_port(each.address, API_PORT) for each in _working_masters(fleet)]

    async def restart(remote: RemoteHost) -> None:
        is_running = bool(await remote.pid(AGENT))
        if is_running and remote.name in ready:
            return
        remote.show_step("telling its agent where the masters are" if is_running else "starting its agent")
        # A running agent keeps its installed settings here. A later step of `fleet up` applies changed ones,
        # with a health check and a rollback on failure.
        settings = remote.installed.settings[AGENT] if is_running else remote.desired_settings(AGENT)
        settings = _without(settings, "master")
        await remote.configure(AGENT, {**settings, "master": masters})
        await remote.restart(AGENT)
        await fleet.cluster.wait_until_connected(remote.name)
        # The agent remembers the addresses now, so the flag is no longer needed.
        await remote.configure(AGENT, settings)

    await fleet.run_on_each(agents, restart)


async def _ready_nodes(fleet: FleetOperation) -> set[str]:
    """Returns the names of the Ready nodes, or of all hosts if the cluster does not answer."""
    try:
        return {name for name, node in (await fleet.cluster.get_nodes()).items() if is_ready(node)}
    except OrchestraError as error:
        # Treating all as Ready leaves running agents alone, while stopped ones are still started.
        fleet.print_line(f"warning: the cluster does not say which nodes are ready: {error}")
        return {each.name for each in fleet.remotes}


def _working_masters(fleet: FleetOperation) -> list[RemoteHost]:
    return [each for each in fleet.working if each.installed.has_joined(MASTER)]


def _without(settings: Settings, flag: str) -> Settings:
    return {name: value for name, value in settings.items() if name != flag}
