"""Implements `orchestra mesh`, which shows and administers the WireGuard mesh between a cluster's sites.

A site is a group of machines that reach each other without NAT over a private network.
"""

from typing import Final

from orchestra.base.errors import UsageError
from orchestra.base.units import NS_PER_SECOND
from orchestra.cli.command import Command
from orchestra.cli.flags import Flag
from orchestra.cli.invocation import FAILED, OK
from orchestra.cli.session import Session
from orchestra.features.mesh.commands import invitations
from orchestra.objects.network import sites

_MEANINGS: Final = {
    sites.OFF: "no traffic between nodes is encrypted",
    sites.SITES: "the traffic between sites is encrypted",
    sites.ALL: "all traffic between nodes is encrypted",
}


async def _status(session: Session) -> int:
    from orchestra.features.mesh.commands.printing import members_table, one_per_pair, paths_table
    from orchestra.features.mesh.model.status import mesh_data

    session.reject_arguments()
    output = session.options.output
    if output not in ("", "json", "yaml", "wide"):
        raise UsageError(f'unknown output format "{output}": use json, yaml or wide')
    data = mesh_data(await session.client.mesh_status())
    exit_code = FAILED if any(each["isFailure"] for each in data["findings"]) else OK
    if output in ("json", "yaml"):
        from orchestra.cli.printing.structured import FORMATTERS

        session.write(FORMATTERS[output](data))
        return exit_code
    encryption = data["encryption"]
    members = data["members"]
    sizes = [f"{site} ({count} node{'' if count == 1 else 's'})" for site, count in data["sites"].items()]
    session.print_line(f"Encryption: {encryption} ({_MEANINGS.get(encryption, 'unknown to this version')})")
    session.print_line(f"Sites:      {', '.join(sizes) or 'none'}")
    unused = "not needed with one site" if encryption == sites.SITES and len(sizes) < 2 else "none"
    session.print_line(f"Mesh:       {data['cidr'] or unused}")
    if members:
        session.write("\n" + members_table(members, session.now_ns() // NS_PER_SECOND))
    paths = one_per_pair(members)
    if output == "wide":
        paths = [(member["name"], path) for member in members for path in member["paths"]]
    if paths:
        session.write("\n" + paths_table(paths))
    for finding in data["findings"]:
        session.print_line(f"\n{'Problem' if finding['isFailure'] else 'Warning'}: {finding['message']}")
        session.print_line(f"  To fix it: {finding['advice']}")
    return exit_code


async def _encrypt(session: Session) -> int:
    wanted = session.arguments[0] if len(session.arguments) == 1 else ""
    if wanted not in _MEANINGS:
        raise UsageError("exactly one of off, sites and all is required")
    previous = await session.client.set_encryption(wanted, force=session.options.force)
    change = f"is {wanted} already" if previous == wanted else f"changed from {previous} to {wanted}"
    session.print_line(f"Encryption {change}: {_MEANINGS[wanted]}.")
    if previous != wanted and wanted != sites.OFF:
        session.hint(
            f"Nodes use UDP port {sites.MESH_PORT} for it. Check the paths with `orchestra mesh status`."
        )
    return OK


async def _rotate_keys(session: Session) -> int:
    session.reject_arguments()
    answer = await session.client.rotate_mesh_keys()
    nodes = "1 node switches" if answer.connected == 1 else f"{answer.connected} nodes switch"
    session.print_line(f"{nodes} to a new key. `orchestra mesh status` shows the age of each key.")
    if answer.disconnected:
        session.warn(f"not connected, and so rotated later: {', '.join(answer.disconnected)}")
    return OK


async def _revoke_invitation(session: Session) -> int:
    name = session.single_argument("NAME")
    await session.client.revoke_mesh_invitation(name)
    session.print_line(f'The invitation of "{name}" is revoked.')
    return OK


COMMANDS = (
    Command(
        "mesh",
        "Show and change the encrypted network between the cluster's sites.",
        "SUBCOMMAND [options]",
        examples="""
        # The sites, and the path between each pair of nodes
        orchestra mesh status
        # Encrypt the traffic within each site too
        orchestra mesh encrypt all
        """,
        commands=(
            invitations.ACCEPT,
            Command("mesh encrypt",
                    "Choose which traffic between nodes is encrypted: none, that between sites, or all. Pods "
                    "keep running.",
                    "off | sites | all",
                    (Flag("force", "Change the setting even if nodes would lose their connections.",
                          type="bool"),),
                    "orchestra mesh encrypt sites", _encrypt),
            invitations.INVITE,
            invitations.REQUEST,
            Command("mesh revoke-invitation", "Remove an invited machine that has not joined.", "NAME", (),
                    "orchestra mesh revoke-invitation vm", _revoke_invitation),
            Command("mesh rotate-keys",
                    "Make every node switch to a new WireGuard key. Nodes also do that every 30 days.",
                    "", (), "orchestra mesh rotate-keys", _rotate_keys),
            Command("mesh status",
                    "Show the sites, the members of the mesh, and each path with its kind and latency. The "
                    "exit code is 1 if a path that carries pods is down.",
                    "",
                    (Flag("output", "The output format: json, yaml, or wide for both ends of each path.",
                          short="o"),),
                    "orchestra mesh status -o json", _status),
        ),
    ),
)  # fmt: skip
