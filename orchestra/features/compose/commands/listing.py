"""Implements `orchestra compose ps` and `orchestra compose ls`, with the columns of Docker Compose."""

import json
import re
import shlex
from collections import Counter
from collections.abc import Sequence
from typing import Final, TypedDict

from orchestra.base.addresses import host_port
from orchestra.base.errors import UsageError
from orchestra.base.units import NS_PER_SECOND
from orchestra.cli.printing.tables import plain_table
from orchestra.cli.session import Session
from orchestra.features.compose.commands.projects import (
    WORKLOAD_KINDS,
    Workload,
    find_project,
    is_stopped,
    template_containers,
)
from orchestra.features.compose.containers import ServiceContainer, list_containers
from orchestra.features.compose.conversion.labels import containers_of
from orchestra.features.compose.networks.pods import RUN_LABEL
from orchestra.objects.kinds import POD, SERVICE
from orchestra.objects.network import published_ports
from orchestra.objects.pods.placement import unscheduled_message
from orchestra.objects.pods.readiness import is_marked_node_lost
from orchestra.objects.pods.start_order import PROJECT_LABEL, SERVICE_LABEL
from orchestra.objects.printers.ages import human_duration
from orchestra.objects.times import format_time
from orchestra.objects.workloads import jobs
from orchestra.pb import core, meta

_COMMAND_LENGTH_MAX: Final = 20
_REASON_LENGTH_MAX: Final = 60


class Publisher(TypedDict):
    """A published port. This class and the next have the keys of `docker compose ps --format json`."""

    URL: str
    TargetPort: int
    PublishedPort: int
    Protocol: str


class Row(TypedDict):
    # Both are the name of the pod, or of the workload if the service has no pod.
    ID: str
    Name: str
    Image: str
    Command: str
    Project: str
    Service: str
    CreatedAt: str
    RunningFor: str
    State: str
    Status: str
    Health: str
    ExitCode: int
    Ports: str
    Publishers: list[Publisher]
    # Docker has no such key.
    Node: str


async def run_ps(session: Session) -> int:
    options = session.options
    states = list(options.status)
    if options.filter:
        if not options.filter.startswith("status="):
            raise UsageError("--filter takes only status=STATE")
        states.append(options.filter.removeprefix("status="))
    deployed, project = await find_project(session, session.arguments)
    containers = await deployed.containers(session.arguments)
    if not options.all and not states:
        containers = [each for each in containers if not each.is_held]
    services = (await deployed.client.list(SERVICE, deployed.namespace, labels=deployed.selector)).items
    now_ns = session.now_ns()
    rows = [container_row(deployed.name, each, services, now_ns) for each in containers]
    if options.all or states:
        for workload in filter(is_stopped, await deployed.workloads(session.arguments)):
            rows += _exited_rows(deployed.name, workload, "Stopped", now_ns)
        for job in await deployed.ended_without_pods(session.arguments):
            end = jobs.finished_condition(job)
            if end is not None and not is_stopped(job):
                word = jobs.INTERRUPTED if end.reason == jobs.INTERRUPTED else "Exited"
                status = f"{word} {_since(end.lastTransitionTime, now_ns)} ago"
                rows += _exited_rows(deployed.name, job, status, now_ns, code=int(end.type == jobs.FAILED))
    if states:
        rows = [row for row in rows if row["State"] in states]
    elif not options.all:
        # Unlike Docker, this also lists containers that wait to start, because they can wait for long.
        rows = [row for row in rows if row["State"] != "exited"]
    if project is not None and not options.orphans:
        rows = [
            row for row in rows if row["Service"] in (*project.model["services"], *project.disabled_services)
        ]
    rows.sort(key=lambda row: row["Service"])
    if options.quiet or options.services:
        names = dict.fromkeys(row["Service"] if options.services else row["ID"] for row in rows)
        session.write("".join(f"{name}\n" for name in names))
    else:
        session.write(format_rows(rows, options.format, is_truncated=not options.no_trunc))
    return 0


def container_row(
    project: str, container: ServiceContainer, services: Sequence[core.Service], now_ns: int
) -> Row:
    pod = container.pod
    is_served = container.state != "exited" and not container.is_held
    publishers = publishers_of(container, services) if is_served else []
    last_exit = container.last_exit
    return Row(
        ID=pod.metadata.name,
        Name=pod.metadata.name,
        Image=container.image,
        Command=_command_of(container.spec),
        Project=project,
        Service=container.service,
        CreatedAt=format_time(pod.metadata.creationTimestamp),
        RunningFor=f"{_since(pod.metadata.creationTimestamp, now_ns)} ago",
        State=container.state,
        Status=_status_text(container, now_ns),
        Health=container.health,
        ExitCode=last_exit.exitCode if last_exit is not None and not container.is_running else 0,
        Ports=", ".join(
            f"{host_port(each['URL'], each['PublishedPort'])}->{each['TargetPort']}/{each['Protocol']}"
            for each in publishers
        ),
        Publishers=publishers,
        Node=pod.spec.nodeName,
    )


def _exited_rows(project: str, workload: Workload, status: str, now_ns: int, code: int = 0) -> list[Row]:
    containers = template_containers(workload, workload.metadata.name)
    rows = [container_row(project, each, (), now_ns) for each in containers]
    for row in rows:
        row["State"] = "exited"
        row["Status"] = status
        row["ExitCode"] = code
    return rows


def _command_of(spec: core.Container) -> str:
    # The conversion doubles each $, which Kubernetes would otherwise take for a variable.
    return shlex.join([*spec.command, *spec.args]).replace("$$", "$")


def _since(moment: meta.Time, now_ns: int) -> str:
    return human_duration(max(0, now_ns // NS_PER_SECOND - moment.seconds))


def _status_text(container: ServiceContainer, now_ns: int) -> str:
    last_exit = container.last_exit
    if container.state == "removing":
        return "Stopping"
    if container.state == "paused":
        return f"Up {_since(container.status.state.running.startedAt, now_ns)} (Paused)"
    if container.state == "running":
        if is_marked_node_lost(container.pod):
            return "Unknown (its node is not ready)"
        health = {"": "", "starting": " (health: starting)"}.get(container.health, f" ({container.health})")
        return f"Up {_since(container.status.state.running.startedAt, now_ns)}{health}"
    if last_exit is not None:
        word = "Restarting" if container.state == "restarting" else "Exited"
        return f"{word} ({last_exit.exitCode}) {_since(last_exit.finishedAt, now_ns)} ago"
    if container.is_held and container.state == "created":
        return "Created"
    reason = (
        container.pod.status.reason
        or unscheduled_message(container.pod)
        or container.status.state.waiting.reason
    )
    word = "Failed" if container.state == "exited" else "Created"
    return f"{word} ({_shortened(reason, _REASON_LENGTH_MAX)})" if reason else word


def publishers_of(container: ServiceContainer, services: Sequence[core.Service]) -> list[Publisher]:
    key = RUN_LABEL if container.is_one_off else SERVICE_LABEL
    label = container.pod.metadata.labels.get(key, "")
    found = []
    for service in filter(published_ports.publishes_ports, services):
        condition = published_ports.ports_condition(service)
        is_refused = (
            condition is not None and condition.status == "False" and not service.status.loadBalancer.ingress
        )
        if service.metadata.labels.get(key) != label or is_refused:
            continue
        address = published_ports.host_ip_of(service) or "0.0.0.0"
        found += [
            Publisher(
                URL=address,
                TargetPort=port.targetPort.intVal,
                PublishedPort=port.port,
                Protocol=port.protocol.lower(),
            )
            for port in service.spec.ports
        ]
    return found


def _shortened(text: str, length_max: int) -> str:
    text = " ".join(text.split())
    return text if len(text) <= length_max else text[: length_max - 1] + "…"


def format_rows(rows: Sequence[Row], output_format: str, *, is_truncated: bool) -> str:
    """Returns the output of `compose ps` for a value of --format. Raises: OrchestraError."""
    if output_format == "json":
        return "".join(json.dumps(row, ensure_ascii=False, sort_keys=True) + "\n" for row in rows)
    if output_format != "table":
        return _fill_template(rows, output_format)
    has_nodes = len({row["Node"] for row in rows} - {""}) > 1
    header = [
        "NAME",
        "IMAGE",
        "COMMAND",
        "SERVICE",
        "CREATED",
        "STATUS",
        *(["NODE"] if has_nodes else []),
        "PORTS",
    ]
    table = []
    for row in rows:
        command = (
            _shortened(row["Command"], _COMMAND_LENGTH_MAX)
            if is_truncated
            else " ".join(row["Command"].split())
        )
        cells = [row["Name"], row["Image"], f'"{command}"', row["Service"], row["RunningFor"], row["Status"]]
        table.append([*cells, *([row["Node"]] if has_nodes else []), row["Ports"]])
    return plain_table(header, table) if table else "   ".join(header) + "\n"


def _fill_template(rows: Sequence[Row], text: str) -> str:
    from orchestra.cli.printing.go_template.template import GoTemplate

    if "{{" not in text:
        raise UsageError("--format must be table, json, or a Go template such as '{{.Service}} {{.State}}'")
    text = text.replace(r"\t", "\t").replace(r"\n", "\n")
    is_table = text.startswith("table ")
    template = GoTemplate(text.removeprefix("table "))
    lines = [template.fill({**row, "Names": row["Name"]}) for row in rows]
    if not is_table:
        return "".join(f"{line}\n" for line in lines)
    header = [" ".join(re.findall(r"\.(\w+)", column)).upper() for column in text.split("\t")]
    return plain_table(header, [line.split("\t", len(header) - 1) for line in lines])


async def run_ls(session: Session) -> int:
    options = session.options
    session.reject_arguments()
    client = session.client
    namespace = session.settings.namespace if session.settings.is_namespace_explicit else ""
    # The number of containers in each state, by the project's name and namespace.
    projects: dict[tuple[str, str], Counter[str]] = {}
    # The projects with a container that runs or is about to.
    active: set[tuple[str, str]] = set()

    def counter_of(metadata: meta.ObjectMeta) -> Counter[str]:
        return projects.setdefault((metadata.labels[PROJECT_LABEL], metadata.namespace), Counter())

    for pod in (await client.list(POD, namespace, labels=PROJECT_LABEL)).items:
        for each in list_containers([pod]):
            counter_of(pod.metadata)[each.state] += 1
            if each.state != "exited" and not each.is_held:
                active.add((pod.metadata.labels[PROJECT_LABEL], pod.metadata.namespace))
    for kind in WORKLOAD_KINDS:
        for workload in (await client.list(kind, namespace, labels=PROJECT_LABEL)).items:
            if is_stopped(workload):
                counter_of(workload.metadata)["exited"] += len(containers_of(workload.spec.template))
    rows = [
        (name, ", ".join(f"{state}({count})" for state, count in sorted(states.items())), place)
        for (name, place), states in sorted(projects.items())
        if options.all or (name, place) in active
    ]
    if options.quiet:
        session.write("".join(f"{row[0]}\n" for row in rows))
    elif options.format == "json":
        session.print_line(
            json.dumps([dict(zip(("Name", "Status", "Namespace"), row, strict=True)) for row in rows])
        )
    else:
        header = ("NAME", "STATUS", "NAMESPACE")
        session.write(plain_table(header, rows) if rows else "   ".join(header) + "\n")
    return 0
