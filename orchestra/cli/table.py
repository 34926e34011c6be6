"""The table of the `orchestra` command's verbs, and the place where features hook into the core's verbs.

Every import of a verb or a feature is inside a function, so that a command line loads only what it runs.
"""

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from orchestra.cli.command import Command, find_subcommand, unknown_command
from orchestra.cli.flags import GLOBAL_FLAGS, split_verb
from orchestra.cli.session import Session

if TYPE_CHECKING:
    from orchestra.cli.resources.changes import ChangePrinter
    from orchestra.cli.resources.files import ComposeFileGiven
    from orchestra.objects.kinds import ApiObject

# The headings of `orchestra --help`, with their verbs. The summaries are here so that it imports no verb.
GROUPS = {
    "Cluster on this machine": {
        "up": "Run a whole cluster on this machine; with -d in the background",
        "down": "Stop the cluster of `up`, and keep its data",
        "status": "Show whether the cluster runs, its applications and its problems",
        "install": "Make this machine a permanent cluster, or join it to one",
        "uninstall": "Remove Orchestra from this machine, and keep the volumes",
        "master": "Run a master",
        "agent": "Run an agent: this machine becomes a node",
        "service": "Run this machine's master or agent as a system service",
    },
    "Basic Commands": {
        "apply": "Create or update resources from files, a kustomization or a chart",
        "compose": "Run a Compose project, with the commands of docker compose",
        "get": "Display one or many resources",
        "create": "Create a resource from a file, from stdin or from flags",
        "expose": "Create a service for pods, and with --host an HTTPS ingress",
        "run": "Run one pod",
        "examples": "List, print or copy the examples that come with Orchestra",
        "explain": "Get documentation for a resource and its fields",
        "edit": "Edit a resource on the server",
        "delete": "Delete resources by file, by name, or by label",
    },
    "Deploy Commands": {
        "push": "Make an image from a folder or a program, and push it to the masters",
        "rollout": "Manage the rollout of a workload",
        "set": "Change the image, variables or resources of a workload",
        "autoscale": "Scale a workload automatically according to its load",
        "scale": "Set a new size for a workload",
    },
    "Cluster Management Commands": {
        "fleet": "Launch a cluster on machines over SSH, and upgrade or extend it",
        "cluster-info": "Display the masters' addresses and their state",
        "member": "List and change the masters of the cluster",
        "mesh": "Show and change the encrypted network between sites",
        "backup": "Turn on backups, list what they have, or restore from them",
        "snapshot": "Back up the cluster to a file, and restore it",
        "volume": "Move, snapshot and restore the data of persistent volume claims",
        "cordon": "Mark a node as unschedulable",
        "uncordon": "Mark a node as schedulable",
        "drain": "Evict all pods from a node",
        "node": "Reboot nodes, one at a time",
        "rebalance": "Spread pods over the nodes again",
        "taint": "Update the taints of nodes",
        "image": "List, pull, remove, save and load images",
    },
    "Access Commands": {
        "login": "Sign in with the cluster's OpenID Connect provider",
        "logout": "Delete and revoke the tokens of `login`",
        "sign-in": "Set and check the cluster's OpenID Connect provider",
        "token": "Create, list and revoke the tokens with which machines join",
        "user": "Create, list, revoke and admit people",
        "exposure": "List and change what the internet can reach",
        "vpn": "Connect laptops and phones to Services with WireGuard",
        "revoke": "Revoke the access of a machine, a user or a join token",
        "certificate": "Show HTTPS certificates, and approve or deny signing requests",
        "auth": "Show who you are, and what you may do",
        "cluster": "Secure an insecure cluster, and rotate its keys",
    },
    "Troubleshooting Commands": {
        "dashboard": "Open the cluster's dashboard in a browser",
        "doctor": "Find problems of this machine and of the cluster, with remedies",
        "actors": "Show the supervision tree of a master or an agent",
        "why": "Explain why a site or an application is down, or a pod is unscheduled",
        "notify": "Send the cluster's problems to your phone, mail or chat",
        "chaos": "Inject faults, and see whether applications survive a node's loss",
        "can-reach": "Check whether NetworkPolicies allow a connection",
        "describe": "Show details of a resource or of a group of resources",
        "logs": "Print the output of a container",
        "attach": "Attach to a process that runs in a container",
        "exec": "Run a command in a container",
        "debug": "Debug a pod with an additional container, or a node with a pod",
        "cp": "Copy files and directories to and from containers",
        "port-forward": "Forward local ports to a pod",
        "top": "Display the CPU and memory usage of nodes and pods",
        "events": "List events",
    },
    "Advanced Commands": {
        "diff": "Show what apply would change",
        "replace": "Replace resources with those of a file or stdin",
        "patch": "Update fields of a resource",
        "wait": "Wait for a condition of one or many resources",
    },
    "Settings Commands": {
        "label": "Update the labels of a resource",
        "annotate": "Update the annotations of a resource",
        "completion": "Print the completion code for bash, zsh, fish or PowerShell",
        "api-resources": "Print the resources that the server knows",
        "api-versions": "Print the API versions that the server knows",
        "config": "Show and change the configuration file",
        "version": "Print the client's and the server's version",
    },
}
VERBS = {verb: summary for verbs in GROUPS.values() for verb, summary in verbs.items()}


def find_command(arguments: Sequence[str]) -> tuple[Command, list[str]]:
    """Returns the command that a command line names, and the remaining arguments.

    Raises: UsageError for an unknown command.
    """
    verb, rest = split_verb(GLOBAL_FLAGS, arguments)
    for command in _extended_verb(verb) or _core_verb(verb) or _feature_verb(verb):
        if command.name == verb:
            return find_subcommand(command, rest)
    raise unknown_command(verb, VERBS)


def _extended_verb(verb: str) -> Sequence[Command]:
    """Imports a verb of the core that needs something from this table, such as a feature's functions."""
    match verb:
        case "apply":
            from orchestra.cli.verbs import apply

            return [apply.command(_apply_project)]
        case "delete":
            from orchestra.cli.verbs import delete

            return [delete.command(_delete_project)]
        case "diff":
            from orchestra.cli.verbs import diff

            return [diff.command(_diff_project)]
        case "describe":
            from orchestra.cli.verbs import describe

            return [describe.command(_description_hint)]
        case "wait":
            from orchestra.cli.verbs import wait

            return [wait.command(_scheduling_hint)]
        case "rollout":
            from orchestra.cli.verbs import rollout
            from orchestra.features.diagnosis.commands.explanations import hints

            return [rollout.command(hints)]
        case "certificate":
            from orchestra.cli.verbs import certificate
            from orchestra.features.ingress.commands import certificate_dns, https_certificates

            return [certificate.command(*certificate_dns.COMMANDS, *https_certificates.COMMANDS)]
        case "expose":
            from orchestra.cli.verbs import expose

            return [expose.command(_expose_with_host)]
        case "logs":
            from orchestra.cli.verbs import logs
            from orchestra.features.ingress.commands.arguments import route_log

            return [logs.command(route_log)]
        case "top":
            from orchestra.cli.verbs import top
            from orchestra.features.ingress.commands.arguments import route_top

            return [top.command(route_top)]
        case "image":
            from orchestra.cli.verbs import image
            from orchestra.features.registry.commands.image_archives import LOAD_COMMAND, SAVE_COMMAND

            return [image.command(SAVE_COMMAND, LOAD_COMMAND)]
        case "completion" | "__complete":
            from orchestra.cli.verbs import completion

            return completion.commands(VERBS, find_command)
        case "fleet":
            from orchestra.cli.table_fleet import fleet_command

            return (fleet_command(),)
        case "install" | "uninstall":
            from orchestra.cli.table_fleet import fleet_features
            from orchestra.cli.verbs import install

            return install.commands(fleet_features)
        case "service":
            from orchestra.cli.table_fleet import routing_limitations
            from orchestra.cli.verbs import service

            return (service.command(routing_limitations),)
    return ()


def _core_verb(verb: str) -> Sequence[Command]:
    COMMANDS: Sequence[Command] = ()
    match verb:
        case "agent":
            from orchestra.cli.daemons.agent import COMMANDS
        case "master":
            from orchestra.cli.daemons.master import COMMANDS
        case "actors":
            from orchestra.cli.verbs.actors import COMMANDS
        case "api-resources" | "api-versions":
            from orchestra.cli.verbs.api_resources import COMMANDS
        case "attach":
            from orchestra.cli.verbs.attach import COMMANDS
        case "auth":
            from orchestra.cli.verbs.auth import COMMANDS
        case "autoscale":
            from orchestra.cli.verbs.autoscale import COMMANDS
        case "cluster":
            from orchestra.cli.verbs.cluster import COMMANDS
        case "cluster-info":
            from orchestra.cli.verbs.cluster_info import COMMANDS
        case "config":
            from orchestra.cli.verbs.config import COMMANDS
        case "cordon" | "uncordon":
            from orchestra.cli.verbs.cordon import COMMANDS
        case "cp":
            from orchestra.cli.verbs.cp import COMMANDS
        case "create":
            from orchestra.cli.verbs.create import COMMANDS
        case "token" | "user" | "revoke":
            from orchestra.cli.verbs.credentials import COMMANDS
        case "debug":
            from orchestra.cli.verbs.debug import COMMANDS
        case "down":
            from orchestra.cli.verbs.down import COMMANDS
        case "edit":
            from orchestra.cli.verbs.edit import COMMANDS
        case "events":
            from orchestra.cli.verbs.events import COMMANDS
        case "examples":
            from orchestra.cli.verbs.examples import COMMANDS
        case "exec":
            from orchestra.cli.verbs.exec import COMMANDS
        case "explain":
            from orchestra.cli.verbs.explain import COMMANDS
        case "exposure":
            from orchestra.cli.verbs.exposure import COMMANDS
        case "get":
            from orchestra.cli.verbs.get import COMMANDS
        case "label" | "annotate":
            from orchestra.cli.verbs.label import COMMANDS
        case "member":
            from orchestra.cli.verbs.member import COMMANDS
        case "patch":
            from orchestra.cli.verbs.patch import COMMANDS
        case "port-forward":
            from orchestra.cli.verbs.port_forward import COMMANDS
        case "replace":
            from orchestra.cli.verbs.replace import COMMANDS
        case "run":
            from orchestra.cli.verbs.run import COMMANDS
        case "scale":
            from orchestra.cli.verbs.scale import COMMANDS
        case "set":
            from orchestra.cli.verbs.set import COMMANDS
        case "taint":
            from orchestra.cli.verbs.taint import COMMANDS
        case "up":
            from orchestra.cli.verbs.up import COMMANDS
        case "version":
            from orchestra.cli.verbs.version import COMMANDS
    return COMMANDS


def _feature_verb(verb: str) -> Sequence[Command]:
    COMMANDS: Sequence[Command] = ()
    match verb:
        case "backup":
            from orchestra.features.backups.commands.backup import COMMANDS
        case "snapshot":
            from orchestra.features.backups.commands.snapshot import COMMANDS
        case "chaos":
            from orchestra.features.chaos.commands.chaos import COMMANDS
        case "compose":
            from orchestra.features.compose.commands.commands import COMMANDS
        case "dashboard":
            from orchestra.features.dashboard.commands.dashboard import COMMANDS
        case "can-reach":
            from orchestra.features.diagnosis.commands.can_reach import COMMANDS
        case "doctor":
            from orchestra.features.diagnosis.commands.doctor import COMMANDS
        case "notify":
            from orchestra.features.diagnosis.commands.notify import COMMANDS
        case "status":
            from orchestra.features.diagnosis.commands.status import COMMANDS
        case "why":
            from orchestra.features.diagnosis.commands.why import COMMANDS
        case "drain":
            from orchestra.features.maintenance.commands.drain import COMMANDS
        case "node":
            from orchestra.features.maintenance.commands.node import COMMANDS
        case "rebalance":
            from orchestra.features.maintenance.commands.rebalance import COMMANDS
        case "mesh":
            from orchestra.features.mesh.commands.mesh import COMMANDS
        case "push":
            from orchestra.features.registry.commands.push import COMMANDS
        case "login" | "logout":
            from orchestra.features.sign_in.commands.login import COMMANDS
        case "sign-in":
            from orchestra.features.sign_in.commands.settings import COMMANDS
        case "volume":
            from orchestra.features.volume_copies.commands.volume import COMMANDS
        case "vpn":
            from orchestra.features.vpn.commands.vpn import COMMANDS
    return COMMANDS


# The functions below import a feature only when a verb of the core calls them.


async def _apply_project(session: Session, given: "ComposeFileGiven") -> int:
    from orchestra.features.compose.commands.file_verbs import apply_project

    return await apply_project(session, given)


async def _delete_project(session: Session, given: "ComposeFileGiven", grace_seconds: int | None) -> int:
    from orchestra.features.compose.commands.file_verbs import delete_project

    return await delete_project(session, given, grace_seconds)


async def _diff_project(session: Session, given: "ComposeFileGiven") -> list[tuple[str, str, str]]:
    from orchestra.features.compose.commands.file_verbs import diff_project

    return await diff_project(session, given)


async def _description_hint(session: Session, obj: "ApiObject") -> list[str]:
    from orchestra.features.diagnosis.commands.explanations.hints import description_hint

    return await description_hint(session, obj)


async def _scheduling_hint(session: Session, obj: "ApiObject") -> list[str]:
    from orchestra.features.diagnosis.commands.explanations.hints import scheduling_hint

    return await scheduling_hint(session, obj)


async def _expose_with_host(session: Session, changes: "ChangePrinter", selector: Mapping[str, str]) -> int:
    from orchestra.features.ingress.commands.expose_host import expose_with_host

    return await expose_with_host(session, changes, selector)
