"""What Logs and Streams share: finds the pod and its container, and opens a stream to the pod's agent."""

from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing

from orchestra.base.errors import BadRequest, Unavailable
from orchestra.control.agents.hub import AgentHub
from orchestra.control.agents.session import AgentSession
from orchestra.objects.kinds import POD, ApiObject
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.store.objects import ObjectStore


async def open_pod_stream(
    hub: AgentHub,
    pod: ApiObject,
    what: str,
    order: Callable[[str], agent.MasterMessage],
    inputs: AsyncIterator[bytes] | None = None,
) -> AsyncGenerator[bytes, None]:
    """Orders the pod's agent to dial back, and yields the messages that it sends, encoded.

    what: names the stream in errors, as in `log of pod "web"`. order: makes the order, given the relay's id.
    Raises: BadRequest, Unavailable, TooManyRequests.
    """
    node = pod.spec.nodeName
    if not node:
        raise BadRequest(f'pod "{pod.metadata.name}" is not on a node yet', kind="pods")
    session = hub.session(node)
    if session is None:
        raise Unavailable(
            f'pod "{pod.metadata.name}" is on node "{node}", whose agent is not connected',
            kind="nodes",
            name=node,
            not_done=hub.is_on_its_way(node),
        )
    async with aclosing(open_stream(hub, session, what, order, inputs)) as messages:
        async for message in messages:
            yield message


async def open_stream(
    hub: AgentHub,
    session: AgentSession,
    what: str,
    order: Callable[[str], agent.MasterMessage],
    inputs: AsyncIterator[bytes] | None = None,
) -> AsyncGenerator[bytes, None]:
    """The same for an agent that is connected."""
    relay = hub.relays.open(session.node, f"the {what}", inputs)
    try:
        session.outbox.send(order(relay.id))
        async for message in relay.outputs():
            yield message
    finally:
        hub.relays.close(relay)
        session.outbox.send(agent.MasterMessage(close_stream=agent.CloseStream(id=relay.id)))


async def find_pod(objects: ObjectStore, namespace: str, name: str) -> ApiObject:
    """Reads the pod that a request names. Raises: NotFound; BadRequest if it names none."""
    if not name:
        raise BadRequest("the request names no pod", kind="pods")
    return await objects.get(POD, namespace, name)


def choose_container(pod: ApiObject, asked: str) -> str:
    """The container asked for; without a name, the pod's only one.

    Raises: BadRequest, which lists the pod's containers.
    """
    spec = pod.spec
    names: list[str] = [container.name for container in spec.containers]
    others: list[str] = [container.name for container in spec.initContainers]
    others += [container.ephemeralContainerCommon.name for container in spec.ephemeralContainers]
    if not asked and len(names) == 1:
        return names[0]
    if asked in names or asked in others:
        return asked
    init = " ".join(container.name for container in spec.initContainers)
    choices = f"one of: [{' '.join(names)}]" + (f" or one of the init containers: [{init}]" if init else "")
    name = pod.metadata.name
    if not asked:
        raise BadRequest(
            f"a container name must be specified for pod {name}, choose {choices}", kind="pods", name=name
        )
    raise BadRequest(
        f"container {asked} is not valid for pod {name}: choose {choices}", kind="pods", name=name
    )
