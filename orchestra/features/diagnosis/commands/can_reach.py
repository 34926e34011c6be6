"""Implements `orchestra can-reach`, which reports whether NetworkPolicies allow a connection.

It sends no packets: it reads the cluster's objects, and evaluates the policies locally, in `reach`.
"""

from orchestra.base.errors import UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import Flag
from orchestra.cli.printing.structured import FORMATTERS
from orchestra.cli.printing.tabs import printable
from orchestra.cli.session import Session
from orchestra.features.diagnosis.commands.reach.answer import (
    evaluate_paths,
    overall_answer,
    report_data,
    report_text,
)
from orchestra.features.diagnosis.commands.reach.cluster_reader import ReachabilityReader
from orchestra.features.diagnosis.commands.reach.parties import parse_port, resolve_party, targets_of
from orchestra.features.diagnosis.commands.reach.paths import PathFinder
from orchestra.objects.traffic.peers import Role


async def _can_reach(session: Session) -> int:
    if len(session.arguments) != 3:
        raise UsageError("you must specify three arguments: SOURCE, DESTINATION and PORT[/PROTOCOL]")
    output_format = session.options.output
    if output_format and output_format not in FORMATTERS:
        raise UsageError("--output must be 'yaml' or 'json'")
    port = parse_port(session.arguments[2])
    reader = ReachabilityReader(session)
    await reader.read_nodes()
    await reader.read_api_servers()
    source = await resolve_party(reader, session.arguments[0], is_source=True)
    targets = await targets_of(
        reader, await resolve_party(reader, session.arguments[1], is_source=False), port
    )
    peers = [*source.ends, *(each.end for each in targets)]
    await reader.read_policies({end.namespace for end in peers if end.role is Role.POD})
    await reader.read_compose_services(peers)
    await reader.read_namespaces({end.namespace for end in peers if end.namespace})
    outcomes = evaluate_paths(
        reader, PathFinder(reader.nodes, reader.policies).between(source.ends, targets, source.version)
    )
    if targets and not outcomes:
        if any(each.entry for each in targets):
            # The client connects to a port of a node ("that node"). With externalTrafficPolicy Local, a node
            # port leads nowhere unless one of the Service's pods runs on the same node.
            reader.note("The two have no IP family in common, or that node has no endpoint of its own.")
        else:
            reader.note("The two have no IP family in common.")
    if any(each.service and not each.entry for each in targets) and source.ends[0].role is Role.OUTSIDE:
        reader.note("The answer assumes that the client has a route to an address of the service.")
    if source.ends[0].role is Role.VPN:
        reader.note("The client's owner also needs the right to create services/proxy for a Service there.")
    if output_format:
        session.write(FORMATTERS[output_format](report_data(outcomes, reader.notes)))
    elif not session.options.quiet:
        # An object's content must not control the terminal.
        session.write(printable(report_text(outcomes, reader.notes)))
    return 0 if overall_answer(outcomes) == "yes" else 1


COMMANDS = (
    Command(
        "can-reach",
        "Check whether NetworkPolicies allow a connection, and which rule decides. SOURCE and DESTINATION "
        "are each an IP address, or [NAMESPACE/][TYPE/]NAME of a pod, a workload, a service or a node. The "
        "source may also be 'proxy' (the ingress proxy) or 'vpn' (a client of the VPN), and the destination "
        "'dns' (the cluster's DNS). No packet is sent. The exit code is 0 if the answer is yes, and 1 if it "
        "is no, partly (only some of the connections are allowed) or unknown.",
        "SOURCE DESTINATION PORT[/PROTOCOL] [options]",
        (
            Flag("output", "The output format: json or yaml.", "o"),
            Flag("quiet", "Print nothing, and only set the exit code.", "q", type="bool"),
        ),
        """
        orchestra can-reach deploy/web svc/db 5432
        # From another namespace, to a named port
        orchestra can-reach monitoring/deploy/prometheus deploy/web metrics
        # Whether Ingresses and Gateways get through, and whether a pod can look up names
        orchestra can-reach proxy svc/web 80
        orchestra can-reach deploy/web dns 53
        # From outside, at a node port
        orchestra can-reach 192.168.1.20 node/pi-kitchen 30080
        """,
        _can_reach,
    ),
)
