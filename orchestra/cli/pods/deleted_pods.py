"""Finds, lists and introduces the deleted pods whose logs `orchestra logs` can still print."""

import shlex

from orchestra.base.errors import ApiError, Forbidden, UsageError
from orchestra.base.units import NS_PER_SECOND
from orchestra.cli.printing.tabs import align, printable
from orchestra.cli.resources.arguments import select_built_in
from orchestra.cli.session import Session
from orchestra.objects.kinds import POD
from orchestra.objects.printers.ages import human_duration
from orchestra.objects.workloads.deleted_pods import find_run, is_failure, main_run, outcome_of
from orchestra.objects.workloads.pod_owners import WORKLOADS
from orchestra.pb import api_v1_logs_pb2 as logs


async def find_deleted(session: Session, controller_uid: str = "") -> list[logs.DeletedPod]:
    """Returns the deleted pods of a controller, or else those that the command line names, the newest first.

    Without --deleted this is only a fallback, which finds nothing where it would fail.
    """
    is_requested = session.options.deleted
    name = workload = ""
    if session.arguments and not controller_uid:
        argument = session.arguments[0]
        selection = await select_built_in(session, [argument if "/" in argument else f"pod/{argument}"])
        kind, target = selection.targets[0]
        if is_requested and kind not in (POD, *WORKLOADS):
            raise UsageError("--deleted takes a pod, a workload such as deploy/web, or a selector (-l)")
        name, workload = (target, "") if kind is POD else ("", f"{kind.kind}/{target}")
    try:
        found = await session.client.deleted_pods(
            session.namespace,
            name=name,
            workload=workload,
            controller_uid=controller_uid,
            labels=session.options.selector or "",
        )
    except ApiError as error:
        if is_requested:
            raise
        if not isinstance(error, Forbidden):
            session.warn(f"Warning: deleted pods were not searched: {error.message}")
        return []
    if found.missing_nodes:
        nodes = "1 node" if found.missing_nodes == 1 else f"{found.missing_nodes} nodes"
        session.warn(f"Warning: {nodes} could not be asked for the logs of deleted pods.")
    if found.has_more:
        session.warn(f"Warning: only the newest {len(found.pods)} deleted pods are included.")
    return list(found.pods)


def list_command(session: Session) -> str:
    """Returns the command that lists the namespace's deleted pods."""
    return shlex.join(["orchestra", "logs", "--deleted", "-n", session.namespace, *session.cluster_flags])


def _age(session: Session, pod: logs.DeletedPod) -> str:
    return human_duration(max(0, int(session.now_ns() / NS_PER_SECOND - pod.deleted)))


async def print_deleted(session: Session) -> None:
    """Prints a table of the namespace's deleted pods."""
    rows = []
    for pod in await find_deleted(session):
        workload = pod.workloads[-1].lower() if pod.workloads else "<none>"
        rows.append(f"{pod.name}\t{workload}\t{outcome_of(pod)}\t{_age(session, pod)} ago\t{pod.node}\n")
    if rows:
        session.write(
            printable(align("".join(["NAME\tWORKLOAD\tSTATUS\tDELETED\tNODE\n", *rows]), padding=3))
        )
    else:
        session.warn(f"No logs of deleted pods are kept in the namespace {session.namespace}.")


def introduce(session: Session, pod: logs.DeletedPod, container: str) -> list[str]:
    """Says on standard error what is left of a pod, and returns the containers whose logs to print."""
    ending = f"{outcome_of(pod)}: {pod.message}" if pod.message else outcome_of(pod)
    session.warn(printable(f"pod/{pod.name} was deleted {_age(session, pod)} ago ({ending})."))
    main = main_run(pod)
    if main is None:
        session.warn("It has printed nothing.")
        return []
    names = list(dict.fromkeys(run.container for run in pod.runs))
    chosen = names if session.options.all_containers else [container or main.container]
    if not container and chosen != names:
        session.warn(f'Defaulted container "{main.container}" out of: {", ".join(names)}')
    for name in chosen:
        run = find_run(pod, name, is_previous=session.options.previous)
        if run is None:
            continue
        if run.is_truncated:
            session.warn(f'Only the end of the log of container "{name}" was kept.')
        if run.reason == "StartError":
            session.warn(printable(f'container "{name}" did not start: {run.message}'))
        if name == main.container and is_failure(main) and main.is_previous and not run.is_previous:
            session.warn("This is its last run. Add --previous for the run that failed.")
    return chosen
