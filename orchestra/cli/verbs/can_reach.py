"""`orchestra can-reach` says whether NetworkPolicies let a connection pass, and which rule decides."""

from orchestra.base.errors import UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import Flag
from orchestra.cli.printing.structured import STRUCTURED
from orchestra.cli.printing.tabs import printable
from orchestra.cli.reach.answer import answer_of, data_of, outcomes_of, text_of
from orchestra.cli.reach.parties import party_of, port_of, targets_of
from orchestra.cli.reach.paths import Paths
from orchestra.cli.reach.reading import Reading
from orchestra.cli.session import Session
from orchestra.objects.traffic.peers import Role


async def _can_reach(session: Session) -> int:
    if len(session.words) != 3:
        raise UsageError("you must specify three arguments: SOURCE, DESTINATION and PORT[/PROTOCOL]")
    form = session.options.output
    if form and form not in STRUCTURED:
        raise UsageError("--output must be 'yaml' or 'json'")
    port = port_of(session.words[2])
    reading = Reading(session)
    await reading.read_nodes()
    await reading.read_api_servers()
    source = await party_of(reading, session.words[0], is_source=True)
    targets = await targets_of(reading, await party_of(reading, session.words[1], is_source=False), port)
    ends = [*source.ends, *(each.end for each in targets)]
    await reading.read_policies({end.namespace for end in ends if end.role is Role.POD})
    await reading.read_namespaces({end.namespace for end in ends if end.namespace})
    outcomes = outcomes_of(
        reading, Paths(reading.nodes, reading.policies).between(source.ends, targets, source.version)
    )
    if targets and not outcomes:
        has_entry = any(each.entry for each in targets)
        reading.note(
            "The two have no IP family in common"
            + ", or that node has no endpoint of its own" * has_entry
            + "."
        )
    if any(each.service and not each.entry for each in targets) and source.ends[0].role is Role.OUTSIDE:
        reading.note("The answer assumes that the client has a route to an address of the service.")
    if form:
        session.write(STRUCTURED[form](data_of(outcomes, reading.notes)))
    elif not session.options.quiet:
        session.write(printable(text_of(outcomes, reading.notes)))
    return int(answer_of(outcomes) != "yes")


COMMANDS = (
    Command(
        "can-reach",
        "Check whether NetworkPolicies let a connection pass, and which rule decides. An end is "
        "[NAMESPACE/][TYPE/]NAME of a pod, a workload, a service or a node, or an IP address. The source may "
        "be 'proxy', and the destination 'dns'. It sends no packet. "
        "The exit code is 1 unless the answer is yes.",
        "SOURCE DESTINATION PORT[/PROTOCOL] [options]",
        (Flag("output", "json or yaml.", "o"), Flag("quiet", "Print nothing.", "q", shape="bool")),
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
