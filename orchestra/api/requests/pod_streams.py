"""Opens the streams for logs, exec, attach and port forwarding, for both the gRPC and the REST API.

Masters never connect to nodes. To open a stream, the leader creates a relay and sends its ID through the
agent's session. The agent then makes a new gRPC call with that ID, and the relay copies messages between that
call and the client. A follower forwards the whole request to the leader.

Besides exec and attach, a StreamRequest can ask for:

- `port`: a connection to a pod's port, or with `port.node` to a port of that node. `port.for_master` marks a
  tunnel that a master opens for itself, to call a webhook or an aggregated API server.
- `kubelet`: a page of the kubelet's API, which the node's agent renders.
- `use`: a stream without data that keeps a Service from counting as idle while it is open. The leader serves
  it without an agent.

`Unavailable` has `not_done` set if, for example, a Ready node's agent has yet to connect to a new leader.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import AbstractContextManager, aclosing, nullcontext
from typing import TYPE_CHECKING, Final

from orchestra.aio.rpc.contract import Context
from orchestra.api.requests.forwarding import Forwarding
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import BadRequest, Unavailable
from orchestra.objects.kinds import ENDPOINT_SLICE, POD
from orchestra.objects.network.proxy_targets import parse_target
from orchestra.objects.pods.isolation import COPY_COMMAND
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.pods.readiness import health_condition
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import streams_v1_pb2 as streams
from orchestra.security.access.calls import CALLER
from orchestra.security.auth.model import Attributes

if TYPE_CHECKING:
    from orchestra.control.agents.hub import AgentHub
    from orchestra.control.agents.session import AgentSession
    from orchestra.pb import core

PORT_MAX: Final = 65535
# After a change of leader or a restart of the node's agent, a user's request waits this long for the agent to
# connect, and checks for that at this interval.
_RECONNECT_SECONDS = 5.0
_RECONNECT_POLL_SECONDS: Final = 0.02
_LOGS: Final = api.DESCRIPTOR.services_by_name["Logs"]
_STREAMS: Final = streams.DESCRIPTOR.services_by_name["Streams"]
# The pod subresource that authorizes each type of StreamRequest.
_SUBRESOURCES: Final = {"exec": "exec", "attach": "attach", "port": "portforward", "use": "portforward"}


class PodStreams:
    """Opens streams to agents. The APIs authorize the caller before they use this class.

    `hub` returns the AgentHub while this master leads, and otherwise None.
    """

    def __init__(
        self, objects: ObjectStore, hub: "Callable[[], AgentHub | None]", forwarding: Forwarding
    ) -> None:
        self._objects = objects
        self._hub = hub
        self._forwarding = forwarding

    def log(self, request: api.LogRequest, context: Context | None = None) -> AsyncGenerator[bytes, None]:
        """Yields a container's log as encoded LogChunks. Raises: ApiError."""
        if (hub := self._hub()) is None:
            return self._forwarding.stream(_LOGS, "Read", request, context)
        return self._log(hub, request)

    def open(
        self, request: streams.StreamRequest, inputs: AsyncIterator[bytes], context: Context | None = None
    ) -> AsyncGenerator[bytes, None]:
        """Sends encoded StreamInputs to the agent, and yields its encoded StreamOutputs. Raises: ApiError."""
        if (hub := self._hub()) is None:
            return self._forwarding.stream(_STREAMS, "Open", _prepend_open_request(request, inputs), context)
        if request.HasField("use"):
            # Imported here because it needs the control plane's modules, which a leader has loaded.
            from orchestra.control.agents.requests.service_use import use_service

            service = f"{request.namespace}/{request.use.service}"
            return use_service(hub.service_use, hub.informers.of(ENDPOINT_SLICE), service)
        return self._open(hub, request, inputs)

    async def deleted_pods(self, request: api.DeletedPodsRequest, context: Context) -> bytes:
        """Returns an encoded DeletedPodList. Raises: ApiError."""
        if (hub := self._hub()) is None:
            return await self._forwarding.unary(_LOGS, "ListDeleted", request, context)
        from orchestra.control.agents.deleted_pods import find_deleted_pods

        return (await find_deleted_pods(hub, request)).SerializeToString()

    async def _log(self, hub: "AgentHub", request: api.LogRequest) -> AsyncGenerator[bytes, None]:
        options = api.LogOptions()
        options.CopyFrom(request.options)
        if uid := request.deleted_uid:
            from orchestra.control.agents.deleted_pods import find_kept_run

            _validate_log_options(options)
            await _wait_for_agent(hub, request.deleted_node)
            session = session_of_node(hub, request.deleted_node)
            options.container = (await find_kept_run(hub, request)).container
        else:
            pod = await find_pod(self._objects, request.namespace, request.pod)
            uid = pod.metadata.uid
            options.container = choose_container(pod, options.container)
            _validate_log_options(options)
            await _wait_for_agent(hub, pod.spec.nodeName)
            session = session_of_pod(hub, pod)
        # Log timestamps come from the node's clock. This converts `options.since_time` to it, in place.
        session.clock.translate_to_send(options)

        def make_open_message(id_: str) -> agent.MasterMessage:
            return agent.MasterMessage(
                open_log=agent.OpenLog(
                    id=id_, namespace=request.namespace, pod=request.pod, uid=uid, options=options
                )
            )

        async with aclosing(
            open_stream(hub, session, f'log of pod "{request.pod}"', make_open_message)
        ) as chunks:
            async for chunk in chunks:
                yield chunk

    async def _open(
        self, hub: "AgentHub", request: streams.StreamRequest, inputs: AsyncIterator[bytes]
    ) -> AsyncGenerator[bytes, None]:
        def make_open_message(id_: str) -> agent.MasterMessage:
            return agent.MasterMessage(open_stream=agent.OpenStream(id=id_, uid=uid, request=request))

        node = request.port.node
        for_master = request.port.for_master
        keeping_awake: AbstractContextManager[None] = nullcontext()
        try:
            if request.HasField("kubelet"):
                # The field has the form [SCHEME:]NAME[:PORT].
                node = parse_target(request.kubelet.node).name
                uid = ""
                description = f'page of node "{node}"'
                await _wait_for_agent(hub, node)
                session = session_of_node(hub, node)
            elif node:
                uid = ""
                description = f'port {_validated_port(request)} of node "{node}"'
                if not for_master:
                    await _wait_for_agent(hub, node)
                session = session_of_node(hub, node)
            else:
                pod = await find_pod(self._objects, request.namespace, request.pod)
                uid = pod.metadata.uid
                description = complete_stream_request(request, pod)
                node = pod.spec.nodeName
                if not for_master:
                    await _wait_for_agent(hub, node)
                session = session_of_pod(hub, pod)
                # Inside `using_pod`, the pod's workload is not scaled to zero. A master's own tunnel stays
                # open even when idle, so it must not count as use. The master instead opens a `use` stream
                # for the duration of each call through the tunnel.
                if not for_master:
                    keeping_awake = hub.service_use.using_pod(pod)
            with keeping_awake:
                async with aclosing(
                    open_stream(hub, session, description, make_open_message, inputs, for_master=for_master)
                ) as outputs:
                    async for message in outputs:
                        yield message
        except Unavailable as error:
            # Pods keep running while their agent restarts. So tell a master that asked for a tunnel that it
            # may retry. `is_about_to_reconnect` is also true if the agent is connected already.
            error.not_done |= for_master and hub.is_about_to_reconnect(node)
            raise


def right_to_open(request: streams.StreamRequest) -> Attributes:
    """Returns the permission that the caller needs for a stream. Raises: BadRequest.

    Normally a connection to a pod's port requires pods/portforward. But a follower also opens one to serve a
    user's HTTP request to a `proxy` subresource. It puts that request's verb, resource and name into
    `port.proxy`, and the permission for these is required instead. `port.proxy` is ignored unless a master
    sends it. Otherwise a user who may only send an HTTP GET could get a raw TCP connection.
    """
    port = request.port
    # `actor` is the authenticated sender of this request, even if it impersonates another user. Every member
    # of the group system:masters (`is_superuser`) counts as a master here.
    is_master = CALLER.get().actor.is_superuser
    if port.for_master and not is_master:
        raise BadRequest("only a master may set for_master")
    if port.HasField("proxy") and is_master:
        return Attributes(
            port.proxy.verb,
            resource=port.proxy.resource,
            namespace=request.namespace,
            name=port.proxy.name,
            subresource="proxy",
        )
    if request.HasField("kubelet"):
        return Attributes("get", resource="nodes", name=request.kubelet.node, subresource="proxy")
    if port.node:
        return Attributes("create", resource="nodes", name=port.node, subresource="proxy")
    subresource = _SUBRESOURCES[str(request.WhichOneof("what"))]
    # A `use` stream is about a Service, so it needs the permission for all pods of the namespace.
    pod = "" if request.HasField("use") else request.pod
    return Attributes(
        "create", resource="pods", namespace=request.namespace, name=pod, subresource=subresource
    )


async def _wait_for_agent(hub: "AgentHub", node: str) -> None:
    """Waits briefly for an agent that is restarting, or has yet to connect to this master as the new leader.

    Kubernetes' clients do not retry the request. And `systemctl restart` returns before the new agent has a
    session, because an agent must start without a master.
    """
    # This polls, because the wait also ends if the node stops being Ready or this master stops leading.
    for _ in range(round(_RECONNECT_SECONDS / _RECONNECT_POLL_SECONDS)):
        is_expected = hub.is_awaiting_new_leader(node) or hub.is_restarting(node)
        if hub.session(node) is not None or hub.is_stopping or not is_expected:
            return
        await asyncio.sleep(_RECONNECT_POLL_SECONDS)


def session_of_node(hub: "AgentHub", node: str) -> "AgentSession":
    """Returns the session of a node's agent. Raises: Unavailable."""
    session = hub.session(node)
    if session is None:
        why = f'the agent of node "{node}" is not connected'
        raise Unavailable(why, kind="nodes", name=node, not_done=hub.is_awaiting_new_leader(node))
    return session


async def _prepend_open_request(
    request: streams.StreamRequest, others: AsyncIterator[bytes]
) -> AsyncIterator[bytes]:
    yield streams.StreamInput(open=request).SerializeToString()
    async for message in others:
        yield message


def session_of_pod(hub: "AgentHub", pod: "core.Pod") -> "AgentSession":
    """Returns the session of a pod's agent. Raises: BadRequest, Unavailable."""
    node = pod.spec.nodeName
    if not node:
        raise BadRequest(f'pod "{pod.metadata.name}" is not on a node yet', kind="pods")
    session = hub.session(node)
    if session is None:
        raise Unavailable(
            f'pod "{pod.metadata.name}" is on node "{node}", whose agent is not connected',
            kind="nodes",
            name=node,
            not_done=hub.is_awaiting_new_leader(node),
        )
    return session


async def open_stream(
    hub: "AgentHub",
    session: "AgentSession",
    description: str,
    make_open_message: Callable[[str], agent.MasterMessage],
    inputs: AsyncIterator[bytes] | None = None,
    *,
    for_master: bool = False,
) -> AsyncGenerator[bytes, None]:
    """Asks an agent to call back, and yields the encoded messages that it sends.

    `description` names the stream in errors, as in `log of pod "web"`. `make_open_message` returns the
    message for the agent, given the relay's ID. `inputs` are passed on to the agent. Streams with
    `for_master` have their own limit on the number of relays, apart from users' streams.
    """
    if session.is_simulated:
        raise BadRequest(f'node "{session.node}" is simulated, so it has no {description}')
    relay = hub.relays.open(session.node, f"the {description}", inputs, for_master=for_master)
    try:
        session.outbox.send(make_open_message(relay.id))
        async for message in relay.outputs():
            yield message
    finally:
        hub.relays.close(relay)
        session.outbox.send(agent.MasterMessage(close_stream=agent.CloseStream(id=relay.id)))


async def find_pod(objects: ObjectStore, namespace: str, name: str) -> "core.Pod":
    """Reads the pod that a request names. Raises: NotFound; BadRequest if it names none."""
    if not name:
        raise BadRequest("the request names no pod", kind="pods")
    return await objects.get(POD, namespace, name)


def choose_container(pod: "core.Pod", requested: str) -> str:
    """Returns the requested container's name, or the pod's only container if the request names none.

    Raises: BadRequest, which lists the pod's containers.
    """
    spec = pod.spec
    names: list[str] = [container.name for container in spec.containers]
    others: list[str] = [container.name for container in spec.initContainers]
    others += [container.ephemeralContainerCommon.name for container in spec.ephemeralContainers]
    if not requested and len(names) == 1:
        return names[0]
    if requested in names or requested in others:
        return requested
    init = " ".join(container.name for container in spec.initContainers)
    choices = f"one of: [{' '.join(names)}]" + (f" or one of the init containers: [{init}]" if init else "")
    name = pod.metadata.name
    if not requested:
        raise BadRequest(
            f"a container name must be specified for pod {name}, choose {choices}", kind="pods", name=name
        )
    raise BadRequest(
        f"container {requested} is not valid for pod {name}: choose {choices}", kind="pods", name=name
    )


def complete_stream_request(request: streams.StreamRequest, pod: "core.Pod") -> str:
    """Checks the request and fills in its container. Returns the description of the stream for errors.

    Raises: BadRequest.
    """
    name = pod.metadata.name
    if request.HasField("port"):
        return f'port {_validated_port(request)} of pod "{name}"'
    # An attach with `from_start` also gets earlier output, so it is useful after the pod has finished.
    is_copy = request.exec.command[:1] == [COPY_COMMAND]
    if pod.status.phase in FINISHED and not request.attach.from_start and not is_copy:
        raise BadRequest(
            f"cannot exec into a container in a completed pod; current phase is {pod.status.phase}",
            kind="pods",
            name=name,
        )
    request.container = choose_container(pod, request.container)
    if request.HasField("exec") and not request.exec.command:
        raise BadRequest("the request has no command to run")
    has_own_settings = request.exec.user or request.exec.working_dir or request.exec.env
    # An agent that reports no health for the container would run the command without these settings.
    if has_own_settings and health_condition(pod, request.container) is None:
        raise BadRequest(
            "a command can have its own user, directory or variables only in a container with Docker "
            "options, started by an agent that supports them"
        )
    return f'output of pod "{name}"'


def _validated_port(request: streams.StreamRequest) -> int:
    if not 0 < request.port.port <= PORT_MAX:
        raise BadRequest(f"{request.port.port} is no port: 1 to {PORT_MAX}")
    return request.port.port


def _validate_log_options(options: api.LogOptions) -> None:
    for field in ("tail_lines", "since_seconds", "limit_bytes"):
        if options.HasField(field) and getattr(options, field) < 0:
            raise BadRequest(f"{field} must not be negative: {getattr(options, field)}")
    if options.HasField("since_seconds") and options.HasField("since_time"):
        raise BadRequest("at most one of since_seconds and since_time may be given")
