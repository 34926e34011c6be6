"""Implements `orchestra exposure`, which lists what can be reached from where, and changes that."""

from collections.abc import Callable, Coroutine, Iterable, Iterator, Sequence
from functools import partial
from itertools import groupby
from typing import Final

from orchestra.base.errors import NotFound, OrchestraError, Reported, UsageError
from orchestra.cli.command import Command
from orchestra.cli.errors import format_error
from orchestra.cli.flags import NO_HEADERS, Flag
from orchestra.cli.printing.tables import plain_table
from orchestra.cli.resources.finding import find
from orchestra.cli.session import Session
from orchestra.objects import kinds
from orchestra.objects.exposure import policy
from orchestra.objects.exposure.verdicts import EXPOSURE, PRIVATE, PUBLIC
from orchestra.objects.generic.exposed import can_expose
from orchestra.objects.kinds import ApiObject, kind_of
from orchestra.objects.network.ranges import KUBERNETES, comma_separated
from orchestra.objects.workloads.pod_owners import WORKLOADS
from orchestra.pb import core, networking
from orchestra.pb import insight_v1_pb2 as pb


async def _list(session: Session) -> int:
    session.reject_arguments()
    output = session.options.output
    if output not in ("", "json", "yaml", "wide"):
        raise UsageError(f'unknown output format "{output}": use json, yaml or wide')
    listing = await session.client.exposure()
    if output in ("json", "yaml"):
        from google.protobuf.json_format import MessageToDict

        from orchestra.cli.printing.structured import FORMATTERS

        session.write(FORMATTERS[output](MessageToDict(listing)))
        return 0
    headers = not session.options.no_headers
    session.write(openings_table(listing.openings, is_wide=output == "wide", headers=headers))
    if headers:
        session.warn_all(["", *footnotes(listing)])
    return 0


async def _choose(choice: str | None, session: Session) -> int:
    """Sets the owner's choice on objects, or with None removes it."""
    if not session.arguments:
        raise UsageError("name an object, such as ingress/web: see `orchestra exposure`")
    found = await find(session, custom=True)
    errors = [line for failure in found.failures for line in format_error(failure)]
    for obj in found.objects:
        name = f"{kind_of(obj).kind.lower()}/{obj.metadata.name}"
        try:
            await _annotate(session, obj, choice)
        except OrchestraError as error:
            errors += format_error(error)
        else:
            session.print_line(f"{name} is {choice}" if choice else f"{name} has its default exposure")
    if errors:
        raise Reported(errors)
    return 0


async def _annotate(session: Session, obj: ApiObject, choice: str | None) -> None:
    kind = kind_of(obj)
    namespace = obj.metadata.namespace
    if not can_expose(kind):
        raise OrchestraError(
            f"a {kind.kind} has no exposure: name a Service, an Ingress, a Gateway, a route, or a workload "
            "with hostPorts"
        )
    if isinstance(obj, core.Service) and obj.spec.type == "ClusterIP" and not obj.spec.externalIPs:
        session.warn(f"Warning: service/{obj.metadata.name} has only a cluster IP, so this has no effect yet")
    patch = {"metadata": {"annotations": {EXPOSURE: choice}}}
    await session.client.patch(kind, namespace, obj.metadata.name, patch, type="merge")
    if kind not in WORKLOADS:
        return
    # A pod takes its workload's choice only when it is created.
    for pod in await _pods_of(session, obj):
        try:
            await session.client.patch(kinds.POD, namespace, pod.metadata.name, patch, type="merge")
        except NotFound:
            continue


async def _pods_of(session: Session, workload: ApiObject) -> list[core.Pod]:
    """Returns the pods that a workload controls, also through ReplicaSets or Jobs."""
    namespace = workload.metadata.namespace
    owners = {workload.metadata.uid}

    def is_owned(obj: ApiObject) -> bool:
        return any(each.controller and each.uid in owners for each in obj.metadata.ownerReferences)

    if kind_of(workload) in (kinds.DEPLOYMENT, kinds.CRON_JOB):
        between = kinds.REPLICA_SET if kind_of(workload) is kinds.DEPLOYMENT else kinds.JOB
        owned = filter(is_owned, (await session.client.list(between, namespace)).items)
        owners |= {each.metadata.uid for each in owned}
    return list(filter(is_owned, (await session.client.list(kinds.POD, namespace)).items))


async def _policy_object(session: Session) -> networking.ServiceCIDR:
    """Returns the object whose annotations are the cluster's policy."""
    live = await session.client.get(kinds.SERVICE_CIDR, "", KUBERNETES)
    if policy.policy_of(live.metadata.annotations) is None:
        raise OrchestraError("the masters have not stored the cluster's policy yet: try again")
    return live


async def _store(session: Session, read: networking.ServiceCIDR, annotation: str, value: str) -> None:
    """Sets or with "" removes a part of the policy. Raises: Conflict if it has changed since `read`."""
    metadata = {"resourceVersion": read.metadata.resourceVersion, "annotations": {annotation: value or None}}
    await session.client.patch(kinds.SERVICE_CIDR, "", KUBERNETES, {"metadata": metadata}, type="merge")


async def _edit_networks(annotation: str, title: str, session: Session) -> int:
    if not session.arguments:
        raise UsageError("name a network, such as 203.0.113.0/24")
    try:
        named = policy.parse_networks(",".join(session.arguments))
    except ValueError as error:
        raise UsageError(str(error)) from None
    live = await _policy_object(session)
    before = policy.stored_networks(live.metadata.annotations.get(annotation, ""))
    if session.options.remove:
        if missing := [each for each in named if each not in before]:
            raise OrchestraError(f"{missing[0]} is not listed. {title}: {comma_separated(before) or 'none'}")
        after = comma_separated(each for each in before if each not in named)
    else:
        after = comma_separated(dict.fromkeys((*before, *named)))
    await _store(session, live, annotation, after)
    session.print_line(f"{title}: {after or 'none'}")
    return 0


async def _close_inherited(session: Session) -> int:
    session.reject_arguments()
    before = await session.client.exposure()
    if not before.inherited_sites:
        session.print_line("Nothing is open because of an upgrade.")
        return 0
    await _store(session, await _policy_object(session), policy.INHERITED_SITES, "")
    closed = [each for each in before.openings if each.inherited_at]
    session.print_line(
        "These were open only because of an upgrade:" if closed else "Nothing had to be closed."
    )
    if closed:
        session.write(openings_table(closed, is_wide=False, headers=True))
        session.print_line("They are closed now. `orchestra exposure public TYPE/NAME` opens one again.")
    return 0


def _choice_command(name: str, summary: str, run: Callable[[Session], Coroutine[None, None, int]]) -> Command:
    example = f"orchestra exposure {name} -n blog ingress/web"
    return Command(f"exposure {name}", summary, "TYPE/NAME... [options]", (), example, run)


_REMOVE: Final = (Flag("remove", "Remove the networks from the list.", type="bool"),)

COMMANDS = (
    Command(
        "exposure", "List every port and host name, from where it can be reached, and its sign-in.",
        "[SUBCOMMAND] [options]",
        (NO_HEADERS, Flag("output", "The output format: json, yaml, or wide for the nodes.", short="o")),
        """
        # What does the internet reach?
        orchestra exposure
        # Serve an application from home through the public VM
        orchestra exposure public -n blog ingress/web
        """,
        _list,
        commands=(
            _choice_command("public", "Serve an object's ports or host names to anybody, on every node.",
                            partial(_choose, PUBLIC)),
            _choice_command("private", "Serve them only to the cluster, its LANs and its VPN.",
                            partial(_choose, PRIVATE)),
            _choice_command("default", "Undo `public` or `private`.", partial(_choose, None)),
            Command("exposure trust", "Serve private ports and host names to these networks too.",
                    "NETWORK... [options]", _REMOVE, "orchestra exposure trust 203.0.113.0/24",
                    partial(_edit_networks, policy.TRUSTED_NETWORKS, "Trusted networks")),
            Command("exposure route", "Let machines in these networks reach pods and cluster IPs by a route.",
                    "NETWORK... [options]", _REMOVE, "orchestra exposure route 192.168.1.0/24",
                    partial(_edit_networks, policy.ROUTED_NETWORKS, "Routed networks")),
            Command("exposure close-inherited", "Close what is open only because it was before an upgrade.",
                    "", (), "orchestra exposure close-inherited", _close_inherited),
        ),
    ),
)  # fmt: skip


def openings_table(openings: Iterable[pb.Opening], *, is_wide: bool, headers: bool) -> str:
    """Returns a table with the widest reach first."""
    header = ["NAME OR ADDRESS", "PORTS", "NAMESPACE", "SERVED BY", "REACHABLE FROM", "SIGN-IN"]
    if is_wide:
        header += ["PUBLIC AT", "PRIVATE AT"]
    rows = [_row(each)[: len(header)] for each in sorted(openings, key=lambda each: each.reach)]
    return plain_table(header, rows, headers=headers)


def _row(opening: pb.Opening) -> list[str]:
    return [
        opening.host or opening.address or "<nodes>",
        f"{_port_ranges(opening.ports)}/{opening.protocol}" if opening.ports else "-",
        opening.namespace or "-",
        opening.object,
        f"{opening.reach_text} (inherited)" if opening.inherited_at else opening.reach_text,
        opening.sign_in or "none",
        ",".join(opening.public_at) or "-",
        ",".join(opening.private_at) or "-",
    ]


def _port_ranges(ports: Sequence[int]) -> str:
    """Joins sorted numbers, as in "80,443,8000-8010"."""
    runs = ([port for _, port in run] for _, run in groupby(enumerate(ports), lambda each: each[1] - each[0]))
    return ",".join(f"{run[0]}-{run[-1]}" if len(run) > 1 else str(run[0]) for run in runs)


def footnotes(listing: pb.ExposureResponse) -> Iterator[str]:
    trusted = "".join(f", {each}" for each in listing.trusted_networks)
    yield f"Private networks are the cluster, its LANs, its VPN{trusted}. Firewalls may close more."
    yield "SIGN-IN is what Orchestra asks for. An application may have a sign-in of its own."
    if any(each.reach == pb.Opening.FORWARDED for each in listing.openings):
        yield "Port forwarding: strangers reach it if a router or a cloud's NAT passes that port on."
    yield from listing.notes
    if any(each.inherited_at for each in listing.openings):
        yield "(inherited): open only since an upgrade. `orchestra exposure close-inherited` closes it."
    if listing.more_openings:
        yield f"{listing.more_openings} more are not listed."
    if listing.hidden:
        yield f"Left out, because you may not list them: {', '.join(listing.hidden)}."
