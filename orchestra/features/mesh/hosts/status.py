"""Reads the state of a cluster's mesh for `orchestra fleet`, and finds the hosts whose paths do not work.

A "path" is how one member of the mesh reaches another.
"""

import json
from collections import Counter
from collections.abc import Collection
from typing import TYPE_CHECKING, Final, cast

from orchestra.hosts.fleet.cluster_client import SshClusterClient
from orchestra.hosts.fleet.ssh.shell import CommandFailed
from orchestra.objects.network.sites import OFF

if TYPE_CHECKING:
    from orchestra.features.mesh.model.status import MemberData, MeshData

# The meaning of each status of a member, except for "Ready" and "Failed".
_NOT_READY: Final = {
    "Starting": "its agent has not created the WireGuard device yet",
    "NoAnswer": "its agent has not reported its paths in time",
    "NotConnected": "its agent is not connected to the masters",
    "Invited": "it is invited to the mesh, and has not joined yet",
}


async def read_status(cluster: SshClusterClient) -> "MeshData":
    """Returns the result of `orchestra mesh status`. Raises: OrchestraError.

    For masters of a release without the mesh, it returns a status with the encryption off.
    """
    try:
        printed = await cluster.run("mesh", "status", "-o", "json")
    except CommandFailed as error:
        if "unknown command" in error.result.err:
            return {"encryption": OFF, "cidr": "", "sites": {}, "members": [], "findings": []}
        # The command also fails if it has found a broken path.
        printed = error.result.out
        if not printed.startswith("{"):
            raise
    return cast("MeshData", json.loads(printed))


def pair_that_needs(status: "MeshData", relay: str) -> tuple[str, str] | None:
    """Returns two nodes that only this relay connects, if there are such nodes."""
    direct = {
        member["name"]: {
            path["member"] for path in member["paths"] if path["kind"] not in ("none", "relayed")
        }
        for member in status["members"]
    }
    for member in status["members"]:
        for path in member["paths"]:
            relays = direct[member["name"]] & direct.get(path["member"], set())
            if relay in (path["relay"], path.get("secondRelay")) and not relays:
                # No single member reaches both nodes.
                relays = {relay}
            if path["kind"] == "relayed" and path["carriesPods"] and relays == {relay}:
                return member["name"], path["member"]
    return None


def path_problems(status: "MeshData", names: Collection[str]) -> dict[str, str]:
    """Returns why some of the named nodes are not connected with the others, by name.

    A broken path is blamed on the end that has more broken paths, so that one blocked host does not make all
    hosts fail. The result is empty if the cluster needs no mesh.
    """
    if not status["cidr"]:
        return {}
    members = {each["name"]: each for each in status["members"]}
    problems = {}
    for name in names:
        member = members.get(name)
        if member is None:
            problems[name] = "it is no member of the mesh"
        elif member["error"]:
            problems[name] = f"WireGuard does not work: {member['error']}"
        elif member["status"] != "Ready":
            problems[name] = _why_not_ready(status, member)
    healthy = [name for name in names if name not in problems]
    # The reason for each broken path, by its two ends.
    broken = {}
    for name in healthy:
        paths = {path["member"]: path for path in members[name]["paths"]}
        for other in healthy:
            path = paths.get(other)
            if other != name and (path is None or (path["carriesPods"] and path["kind"] == "none")):
                reason = f": {path['problem']}" if path is not None and path["problem"] else ""
                broken[name, other] = f"{name} has no path to {other}{reason}"
    while broken:
        ((worst, _),) = Counter(name for pair in broken for name in pair).most_common(1)
        problems[worst] = next(text for pair, text in broken.items() if worst in pair)
        broken = {pair: text for pair, text in broken.items() if worst not in pair}
    return problems


def _why_not_ready(status: "MeshData", member: "MemberData") -> str:
    """Describes a member's status. The cause is often a broken path, which only its peer reports."""
    problem = _NOT_READY.get(member["status"], f"its status in the mesh is {member['status']}")
    for other in status["members"]:
        for path in other["paths"]:
            if path["member"] == member["name"] and path["kind"] == "none" and path["problem"]:
                return f"{problem}, and {other['name']} has no path to it: {path['problem']}"
    return problem
