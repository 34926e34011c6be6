"""Takes this machine out of its cluster, before `orchestra uninstall` removes Orchestra from it.

What that means depends on the machine's place in the cluster:

- The only master takes the cluster with it, so it refuses while other nodes depend on it.
- One of several masters drains its node and leaves the Raft group, which would otherwise count it as down.
- A machine that is only a node has no right to remove itself, so the user is told what to run on a master.

All functions raise OrchestraError.
"""

from typing import NamedTuple

from orchestra.base.errors import OrchestraError
from orchestra.hosts.fleet import removal
from orchestra.hosts.fleet.cluster_client import SshClusterClient
from orchestra.hosts.fleet.features import FleetFeatures
from orchestra.hosts.fleet.operation import FleetOperation
from orchestra.hosts.fleet.remote import RemoteHost
from orchestra.hosts.services.layout import AGENT, MASTER
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.problems.problem import abbreviate_names


class Departure(NamedTuple):
    """What uninstalling this machine does to its cluster."""

    # Sentences for the user, to be shown before and after the machine is uninstalled.
    consequence: str
    next_steps: str = ""
    # Whether the machine has to leave a Raft group whose other masters go on.
    leaves_other_masters: bool = False


def admin_name(login: str, node: str) -> str:
    """Returns the cluster's name for the administrator that `orchestra install` creates for a Unix user."""
    return f"admin-{login}@{node}"


async def plan_departure(fleet: FleetOperation, features: FleetFeatures, *, force: bool) -> Departure:
    """Finds out what uninstalling does to the cluster. Without `force`, it refuses to harm other machines."""
    cluster = fleet.cluster
    (machine,) = fleet.remotes
    name = machine.name
    forget_node = f"orchestra revoke node/{name} && orchestra delete node {name}"
    if not machine.installed.has_joined(MASTER):
        return Departure(
            f"This ends the pods on {name}. To move them first, run on a master: "
            f"orchestra drain {name} --ignore-daemonsets",
            f"The cluster still lists this node. Run on a master: {forget_node}",
        )
    try:
        masters = await cluster.get_members()
        nodes = await cluster.get_nodes()
    except OrchestraError as error:
        if not force:
            raise OrchestraError(
                "this machine's master does not answer, so it is unknown whether other machines depend on "
                f"it: repair it with `orchestra install`, or add --force ({error})"
            ) from error
        return Departure(
            f"This ends the pods on {name}, and deletes its copy of the cluster's objects.",
            f"If the cluster has other masters, run on one: orchestra member remove {name} && {forget_node}",
        )
    if others := [each for each in masters if each != name]:
        await removal.check_removable(fleet, features, machine, force=force)
        consequence = f"This drains {name}, and takes it out of the cluster of {abbreviate_names(others)}."
        next_steps = "To manage the other machines from here or elsewhere: orchestra fleet up USER@HOST..."
        if len(others) == 2:
            next_steps += "\nTwo masters are left, and both have to run: add a third."
        return Departure(consequence, next_steps, leaves_other_masters=True)
    running = [each for each, node in nodes.items() if each != name and is_ready(node)]
    if running and not force:
        raise OrchestraError(
            f"this machine is the only master of {abbreviate_names(running)}: uninstall those first, or all "
            "machines with `orchestra fleet reset`, or add --force"
        )
    return Departure(
        f"This ends the cluster on {name}, and deletes its objects, Secrets and pushed images. "
        "If data is kept, a snapshot of the objects and Secrets stays beside it.",
        f"Pods run on without a master on {abbreviate_names(running)}: uninstall there too."
        if running
        else "",
    )


async def leave_other_masters(cluster: SshClusterClient, machine: RemoteHost, *, force: bool) -> None:
    """Drains the machine's node, and removes that node and the machine's master from the cluster."""
    name = machine.name
    if await cluster.get_node(name) is not None:
        try:
            await cluster.drain(machine, force=force)
        except OrchestraError as error:
            if not force:
                raise OrchestraError(
                    f"its pods have not moved: add --force, or undo this with `orchestra uncordon {name}`\n"
                    f"{error}"
                ) from error
            machine.show_note(f"warning: not all pods have moved: {error}")
        await machine.run_orchestra("service", "stop", AGENT)
        await cluster.remove_from_cluster(name, AGENT)
        await cluster.run("delete", "node", name, "--ignore-not-found")
    machine.show_step("leaving the other masters")
    for row in (await cluster.run("user", "list", "--no-headers")).splitlines():
        user = row.split()[0]
        if user == admin_name(user.removeprefix("admin-").rpartition("@")[0], name):
            await cluster.run("user", "revoke", user)
    # This comes last, because all commands above go through this machine's master.
    await cluster.remove_from_cluster(name, MASTER)
