"""Finds the pod and the container that `POD` or `TYPE/NAME` names, for logs, exec, attach, cp and others."""

from contextlib import suppress
from typing import TYPE_CHECKING, cast

from orchestra.base.errors import Forbidden, NotFound, OrchestraError, Reported
from orchestra.cli.errors import sentences
from orchestra.cli.printing.words import object_name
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

DEFAULT_CONTAINER = "kubectl.kubernetes.io/default-container"


async def selected_pods(client: "Client", obj: ApiObject) -> list[core.Pod]:
    """The pods that a workload or a service selects, ready ones first."""
    if strategy_of(kind_of(obj)).pod_selector(obj) is None:
        raise OrchestraError(f"{object_name(obj)} has no pods: name a pod, a workload or a service")
    return await pods_of(client, obj)


async def object_named(session: Session, word: str, namespace: str = "") -> tuple[Kind, ApiObject]:
    """Gets the object that `POD` or `TYPE/NAME` names, in the session's namespace unless another is given.

    Raises: UsageError, ApiError; Reported if there is no such pod but a workload of that name.
    """
    kind, name = (await select_built_in(session, [word if "/" in word else f"pod/{word}"])).targets[0]
    namespace = (namespace or session.namespace) if kind.namespaced else ""
    try:
        return kind, await session.client.get(kind, namespace, name)
    except NotFound as error:
        if "/" in word:
            raise
        for workload in (DEPLOYMENT, STATEFUL_SET, DAEMON_SET, JOB):
            with suppress(NotFound, Forbidden):
                await session.client.get(workload, namespace, name)
                short = next(iter(workload.short_names), workload.singular)
                hint = f"There is a {workload.singular} of that name: {short}/{name}"
                raise Reported([*sentences(error), hint]) from None
        raise


async def pod_named(session: Session, word: str) -> tuple[core.Pod, ApiObject]:
    """The pod, and the object that `word` names: the same pod, or a workload or service that selects it.

    Raises: UsageError, ApiError; OrchestraError if it selects no pods.
    """
    kind, obj = await object_named(session, word)
    if kind is POD:
        return cast("core.Pod", obj), obj
    pods = await selected_pods(session.client, obj)
    if not pods:
        raise await no_pods(session.client, obj, word)
    return pods[0], obj


async def no_pods(client: "Client", obj: ApiObject, word: str) -> OrchestraError:
    """Returns the error for a workload or a Service without pods, which says so if they sleep."""
    kind = kind_of(obj)
    none = f"no pods found for {word}"
    if kind.scalable and (replicas := waking_replicas(obj)):
        how = f"or now with `orchestra scale {word} --replicas={replicas}`"
        return OrchestraError(f"{none}: it sleeps, and wakes at a connection to its Service, {how}")
    if kind is SERVICE:
        from orchestra.client.proxy_target import service_slices

        with suppress(Forbidden):
            if are_connections_held(await service_slices(client, obj.metadata.namespace, obj.metadata.name)):
                return OrchestraError(f"{none}: they sleep, and wake at a connection")
    return OrchestraError(none)


def container_named(session: Session, pod: core.Pod, named: str) -> str:
    """The name of the container to use: `named`, or the pod's default, which is printed as a hint.

    Raises: OrchestraError if the pod has no container of that name.
    """
    regular = [container.name for container in pod.spec.containers]
    others = [(c.name, "init") for c in pod.spec.initContainers]
    others += [(c.ephemeralContainerCommon.name, "ephem") for c in pod.spec.ephemeralContainers]
    if named:
        if named not in regular and named not in dict(others):
            raise OrchestraError(f"container {named} not found in pod {pod.metadata.name}")
        return named
    default = pod.metadata.annotations.get(DEFAULT_CONTAINER, "")
    if default in regular:
        return default
    listed = regular + [f"{name} ({what})" for name, what in others]
    if len(listed) > 1:
        session.hint(f'Defaulted container "{regular[0]}" out of: {", ".join(listed)}')
    return regular[0]
