"""Finds the pod and the container that `POD` or `TYPE/NAME` names, for logs, exec, attach, cp and others.

A workload "sleeps" if Orchestra has scaled it to zero because it was idle. A connection to its Service wakes
it.
"""

from contextlib import suppress
from typing import TYPE_CHECKING, cast

from orchestra.base.errors import Forbidden, NotFound, OrchestraError, Reported
from orchestra.cli.errors import format_error
from orchestra.cli.printing.names import object_name
from orchestra.cli.resources.arguments import select_built_in
from orchestra.cli.session import Session
from orchestra.client.selecting import pods_of
from orchestra.objects.kinds import (
    DAEMON_SET,
    DEPLOYMENT,
    JOB,
    POD,
    SERVICE,
    STATEFUL_SET,
    ApiObject,
    Kind,
    kind_of,
)
from orchestra.objects.strategies.strategy import strategy_of
from orchestra.objects.workloads.scale_to_zero import are_connections_held, waking_replicas
from orchestra.pb import core

if TYPE_CHECKING:
    from orchestra.client import Client

DEFAULT_CONTAINER_ANNOTATION = "kubectl.kubernetes.io/default-container"


async def selected_pods(client: "Client", obj: ApiObject) -> list[core.Pod]:
    """Lists the pods that a workload or a Service selects, ready ones first."""
    if strategy_of(kind_of(obj)).pod_selector(obj) is None:
        raise OrchestraError(f"{object_name(obj)} has no pods: name a pod, a workload or a service")
    return await pods_of(client, obj)


async def object_named(session: Session, argument: str, namespace: str = "") -> tuple[Kind, ApiObject]:
    """Gets the object that `POD` or `TYPE/NAME` names, in the session's namespace unless another is given.

    Raises: UsageError, ApiError; Reported if there is no such pod but a workload of that name.
    """
    type_and_name = argument if "/" in argument else f"pod/{argument}"
    # This raises if TYPE is a custom resource.
    selection = await select_built_in(session, [type_and_name])
    kind, name = selection.targets[0]
    namespace = (namespace or session.namespace) if kind.namespaced else ""
    try:
        return kind, await session.client.get(kind, namespace, name)
    except NotFound as error:
        if "/" in argument:
            raise
        for workload in (DEPLOYMENT, STATEFUL_SET, DAEMON_SET, JOB):
            with suppress(NotFound, Forbidden):
                await session.client.get(workload, namespace, name)
                short = next(iter(workload.short_names), workload.singular)
                hint = f"There is a {workload.singular} of that name: {short}/{name}"
                raise Reported([*format_error(error), hint]) from None
        raise


async def pod_named(session: Session, argument: str) -> tuple[core.Pod, ApiObject]:
    """Returns a pod, and the object that `argument` names: the pod itself, a workload or a Service.

    Raises: UsageError, ApiError; OrchestraError if it selects no pods.
    """
    kind, obj = await object_named(session, argument)
    if kind is POD:
        return cast("core.Pod", obj), obj
    pods = await selected_pods(session.client, obj)
    if not pods:
        raise await no_pods_error(session.client, obj, argument)
    return pods[0], obj


async def no_pods_error(client: "Client", obj: ApiObject, argument: str) -> OrchestraError:
    """Returns the error for a workload or a Service without pods, with a hint if it is scaled to zero."""
    kind = kind_of(obj)
    message = f"no pods found for {argument}"
    # 0 if the workload is not sleeping.
    replicas = waking_replicas(obj) if kind.scalable else 0
    if replicas:
        how = f"or now with `orchestra scale {argument} --replicas={replicas}`"
        return OrchestraError(f"{message}: it sleeps, and wakes at a connection to its Service, {how}")
    if kind is SERVICE:
        from orchestra.client.proxy_target import service_slices

        with suppress(Forbidden):
            # While a workload sleeps or is waking, new connections to its Service wait until a pod is ready.
            if are_connections_held(await service_slices(client, obj.metadata.namespace, obj.metadata.name)):
                return OrchestraError(f"{message}: they sleep, and wake at a connection")
    return OrchestraError(message)


def container_named(session: Session, pod: core.Pod, requested: str) -> str:
    """Returns the container to use: `requested`, or else the pod's default or first container.

    Raises: OrchestraError if the pod has no container of that name.
    """
    regular = [container.name for container in pod.spec.containers]
    others = [(c.name, "init") for c in pod.spec.initContainers]
    others += [(c.ephemeralContainerCommon.name, "ephem") for c in pod.spec.ephemeralContainers]
    if requested:
        if requested not in regular and requested not in dict(others):
            raise OrchestraError(f"container {requested} not found in pod {pod.metadata.name}")
        return requested
    default = pod.metadata.annotations.get(DEFAULT_CONTAINER_ANNOTATION, "")
    if default in regular:
        return default
    listed = regular + [f"{name} ({what})" for name, what in others]
    if len(listed) > 1:
        session.hint(f'Defaulted container "{regular[0]}" out of: {", ".join(listed)}')
    return regular[0]
