"""Implements `orchestra status`, which shows on one screen how the cluster that commands reach is doing.

The cluster may be a local one of `orchestra up`, one that is installed on this machine, or one elsewhere. If
it does not answer, the command says why that is likely, and how to start it or get one.
"""

import asyncio
import os
import shlex
from functools import partial
from typing import Final

from orchestra.base.addresses import is_loopback
from orchestra.base.errors import (
    ApiError,
    DeadlineExceeded,
    InternalError,
    NotSupported,
    Unauthorized,
    Unavailable,
)
from orchestra.base.units import NS_PER_SECOND
from orchestra.cli.command import Command
from orchestra.cli.errors import format_error
from orchestra.cli.flags import Flag
from orchestra.cli.no_cluster import (
    LocalClusters,
    advice_lines,
    down_command,
    find_local_clusters,
    own_command,
)
from orchestra.cli.printing.tabs import align
from orchestra.cli.session import Session
from orchestra.client.contexts import load_config
from orchestra.features.backups.commands.print_report import headline, note_lines, summary_data
from orchestra.features.diagnosis.commands import print_status as printing
from orchestra.features.diagnosis.commands.problems import ITEMS_MAX, own_overview, problem_lines
from orchestra.hosts.local.records import ClusterRecord
from orchestra.hosts.services.layout import MASTER
from orchestra.pb import insight_v1_pb2 as pb
from orchestra.pb.ledger_v1_pb2 import Report

# The exit codes. The last one is that of `systemctl status` for a service that is not running.
_HEALTHY: Final = 0
_UNHEALTHY: Final = 1
_NOT_RUNNING: Final = 3
# How long to wait for the overview. The masters hold a request while they have no leader.
_OVERVIEW_SECONDS: Final = 20.0
# How long to wait for what only adds to the answer.
_DETAIL_SECONDS: Final = 10.0
_RETRY_SECONDS: Final = 0.5


async def _status(session: Session) -> int:
    if session.arguments:
        session.warn("`status` shows the whole cluster. For one object, use `orchestra why TYPE/NAME`.")
    session.reject_arguments()
    if session.options.output:
        return await _print_as_data(session)
    local = find_local_clusters()
    record = next((each for each in local.running if each.listens_at(session.settings.server)), None)
    address = f"Address:\t{session.settings.server}{_describe_cluster(session, local, record)}"
    version = ""
    try:
        version = (await session.client.version()).version
        overview = await _await_overview(session)
    except Unauthorized as error:
        _print_refused(session, address, error)
        return _UNHEALTHY
    except (Unavailable, DeadlineExceeded, NotSupported, InternalError) as error:
        if not version:
            _print_unreachable(session, local, record, address, error)
            return _NOT_RUNNING
        verdict, command = await _why_no_overview(session, error)
        heading = _table(f"Cluster:\tanswers, but {verdict}", address)
        _print(session, heading, format_error(error), [f"For details: {_command(session, command)}"])
        return _UNHEALTHY
    result = printing.verdict_of(overview)
    backups = await _fetch_backups(session) or Report()
    now = session.now_ns() // NS_PER_SECOND
    heading = _table(
        f"Cluster:\t{result.text}",
        address,
        f"Version:\t{version}",
        *([f"Data:\t{record.data_dir}"] if record else []),
        *printing.member_lines(overview),
        *([f"Backups:\t{headline(backups, now)}"] if backups.destination else []),
    )
    problems = list(problem_lines(overview.summary.problems, session))
    next_steps = _next_steps(session, overview, record)
    _print(
        session,
        heading,
        printing.application_lines(overview),
        problems,
        note_lines(backups),
        _other_clusters(local, record),
        next_steps,
    )
    return _HEALTHY if result.is_healthy else _UNHEALTHY


async def _why_no_overview(session: Session, error: ApiError) -> tuple[str, str]:
    """Returns what is wrong with a cluster that answers without an overview, and the command for details."""
    if isinstance(error, InternalError):
        return "the check of its health has failed", "doctor"
    if leader := await _leader_name(session):
        return f"its leader {leader} reports no overview", "doctor"
    return "no leader responds", "cluster-info"


async def _leader_name(session: Session) -> str:
    """Returns the name of Raft's leader, or "" if the master knows none or does not tell."""
    try:
        async with asyncio.timeout(_DETAIL_SECONDS):
            members = (await session.client.members()).members
    except (ApiError, TimeoutError):
        return ""
    return next((each.name for each in members if each.leader), "")


async def _await_overview(session: Session) -> pb.OverviewUpdate:
    """Waits while a leader is elected but is still starting its control plane. Raises: ApiError."""
    loop = asyncio.get_running_loop()
    deadline = loop.time() + (session.options.request_timeout or _OVERVIEW_SECONDS)
    while True:
        try:
            return await _fetch_overview(session)
        except Unavailable:
            if loop.time() >= deadline or not await _leader_name(session):
                raise
        await asyncio.sleep(_RETRY_SECONDS)


async def _print_as_data(session: Session) -> int:
    """Prints a document with the same keys whether or not the cluster answers."""
    from orchestra.cli.printing.structured import FORMATTERS

    version = ""
    overview = pb.OverviewUpdate()
    try:
        version = (await session.client.version()).version
        overview = await _await_overview(session)
    except (Unauthorized, Unavailable, DeadlineExceeded, NotSupported, InternalError) as error:
        verdict = printing.Verdict(False, error.message)
        code = _UNHEALTHY if version or isinstance(error, Unauthorized) else _NOT_RUNNING
    else:
        verdict = printing.verdict_of(overview)
        code = _HEALTHY if verdict.is_healthy else _UNHEALTHY
    backups = await _fetch_backups(session) if overview.HasField("summary") else None
    data = {
        "ok": verdict.is_healthy,
        "reachable": code != _NOT_RUNNING,
        "status": verdict.text,
        "server": session.settings.server,
        "version": version,
        **printing.overview_as_data(overview),
        "backups": summary_data(backups) if backups else None,
    }
    session.write(FORMATTERS[session.options.output](data))
    return code


async def _fetch_backups(session: Session) -> Report | None:
    """Returns None if the masters do not tell. The backups' problems are in the overview anyway."""
    try:
        async with asyncio.timeout(_DETAIL_SECONDS):
            return await session.client.backups.report()
    except (ApiError, TimeoutError):
        return None


async def _fetch_overview(session: Session) -> pb.OverviewUpdate:
    limit = ITEMS_MAX if session.options.output else 0
    fetch = partial(
        session.client.overview,
        problems=limit,
        nodes=limit or printing.NODES_MAX,
        applications=limit or printing.APPLICATIONS_MAX,
        timeout=session.options.request_timeout or _OVERVIEW_SECONDS,
    )
    return await own_overview(session, fetch)


def _describe_cluster(session: Session, local: LocalClusters, record: ClusterRecord | None) -> str:
    """Returns a remark in parentheses on which cluster an address belongs to, or ""."""
    if record is not None:
        return (
            " (local, in the background)" if record.is_detached else " (local, until Ctrl-C in its terminal)"
        )
    if MASTER in local.installed and is_loopback(session.settings.server.partition(",")[0]):
        return " (installed on this machine)"
    if not session.settings.is_server_configured or session.options.server:
        return ""
    if not session.options.context and os.environ.get("ORCHESTRA_SERVER"):
        return " (from $ORCHESTRA_SERVER)"
    context = session.options.context or load_config().current
    return f' (the context "{context}")' if context else ""


def _print_unreachable(
    session: Session, local: LocalClusters, record: ClusterRecord | None, address: str, error: ApiError
) -> None:
    server = session.settings.server
    if record is not None or not session.settings.is_server_configured:
        heading = _table(f"Cluster:\t{'does not answer' if record else 'not running'}", address)
        advice = advice_lines(local, server)
    else:
        heading = _table("Cluster:\tdoes not answer", address)
        advice = [
            *format_error(error),
            "Check that its masters run and can be reached: run `orchestra doctor` on one of them.",
            "`orchestra config get-contexts` lists your other clusters.",
        ]
        if local.stopped and is_loopback(server.partition(",")[0]):
            advice.append("To start your local cluster again: orchestra up -d")
        advice += _other_clusters(local, record)
    if local.killed:
        advice.append(
            "A local cluster was killed, or the machine restarted. `orchestra down` cleans up after it."
        )
    _print(session, heading, advice)


def _print_refused(session: Session, address: str, error: ApiError) -> None:
    advice = [
        *format_error(error),
        "On the machine of a master, run this command as the user who started the master, or as root.",
        "For other users, run `orchestra user create NAME` there, and `orchestra config import` its output.",
    ]
    _print(session, _table("Cluster:\tanswers, but refuses your credentials", address), advice)


def _other_clusters(local: LocalClusters, record: ClusterRecord | None) -> list[str]:
    return [
        f"You also run a local cluster: orchestra status --server={other.server}"
        for other in local.running
        if other != record
    ]


def _next_steps(session: Session, overview: pb.OverviewUpdate, record: ClusterRecord | None) -> list[str]:
    applications = printing.own_applications(overview)
    steps = []
    if starting := next((card for card in applications if card.state == pb.BUSY), None):
        steps.append(f"{printing.why_command(starting.ref, session.cluster_flags)}\tsee what it waits for")
    if overview.summary.problems:
        steps.append(f"{_command(session, 'doctor')}\tfind the causes, with remedies")
    if applications:
        steps.append(f"{_command(session, 'get pods -A')}\tlist the pods")
    elif "pods" in overview.summary.hidden:
        steps.append(
            f"{_command(session, 'status -n NAMESPACE')}\tcheck a namespace in which you have a role"
        )
        steps.append(f"{_command(session, 'auth can-i --list')}\tsee what your role allows")
    else:
        steps.append(f"{_command(session, 'apply -f examples/web.yaml')}\trun an example")
        steps.append(f"{_command(session, 'compose up -d')}\trun the compose.yaml in this folder")
    steps.append(f"{_command(session, 'dashboard')}\tsee and change the cluster in a browser")
    if record is not None:
        how = down_command(record.data_dir) if record.is_detached else "Ctrl-C in its terminal"
        steps.append(f"{how}\tstop the cluster")
    return ["Next:", *(f"  {line}" for line in _table(*steps))]


def _command(session: Session, words: str) -> str:
    return f"{own_command()} {words} {shlex.join(session.cluster_flags)}".rstrip()


def _table(*rows: str) -> list[str]:
    return align("\n".join(rows)).split("\n")


def _print(session: Session, *paragraphs: list[str]) -> None:
    session.print_line("\n\n".join("\n".join(lines) for lines in paragraphs if lines))


COMMANDS = (
    Command(
        name="status",
        summary="Show whether the cluster runs, its masters, nodes and applications with their addresses, "
        "and its problems. The exit code is 0 if everything is ready, 1 if not, and 3 if no cluster answers.",
        examples="""
    # The cluster that commands reach
    orchestra status

    # Another cluster, and only the applications of one namespace
    orchestra status --context=home -n shop

    # For scripts
    orchestra status -o json
    """,
        flags=(Flag("output", "The output format: json or yaml.", "o", choices=("json", "yaml")),),
        run=_status,
    ),
)
