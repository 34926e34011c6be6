"""Runs admission for requests that open a stream, such as exec and port-forward: the operation CONNECT."""

from collections.abc import Mapping
from typing import Any, Final
from urllib.parse import unquote

from orchestra.apiserver import ObjectStore, WriteOptions
from orchestra.apiserver.admission.attributes import ObjectType
from orchestra.objects.kinds import BY_PLURAL, POD
from orchestra.pb import streams_v1_pb2 as streams
from orchestra.security.access.calls import CALLER

_OPTIONS_KIND_SUFFIXES: Final = {
    "exec": "ExecOptions",
    "attach": "AttachOptions",
    "portforward": "PortForwardOptions",
    "proxy": "ProxyOptions",
}


async def review_connect(
    objects: ObjectStore, plural: str, subresource: str, namespace: str, name: str, fields: Mapping[str, Any]
) -> None:
    """Raises an ApiError if admission rejects the stream. `fields` are its options, such as PodExecOptions.

    As in Kubernetes, a webhook's patch of the options has no effect on the stream.
    """
    kind = BY_PLURAL[plural]
    options_type = ObjectType("v1", kind.kind + _OPTIONS_KIND_SUFFIXES[subresource])
    options = {
        "kind": options_type.kind,
        "apiVersion": "v1",
        **{key: each for key, each in fields.items() if each},
    }
    write_options = WriteOptions(warn=CALLER.get().warn)
    await objects.review_dispatcher.review_subresource(
        kind, subresource, namespace, name, options_type, options, write_options=write_options
    )


async def review_stream(objects: ObjectStore, request: streams.StreamRequest) -> None:
    """Calls `review_connect` for a stream of the gRPC API."""
    if request.HasField("use"):
        # This stream connects to no pod or node.
        return
    if request.HasField("kubelet"):
        path = unquote(request.kubelet.target.partition("?")[0])
        node = request.kubelet.node
        await review_connect(objects, "nodes", "proxy", namespace="", name=node, fields={"path": path})
        return
    plural = POD.plural
    name = request.pod
    port = request.port
    fields: dict[str, Any]
    if port.node:
        plural = "nodes"
        name = f"{port.node}:{port.port}"
        subresource = "proxy"
        fields = {}
    elif request.HasField("port"):
        subresource = "portforward"
        fields = {"ports": [port.port]}
    else:
        # "exec" or "attach".
        subresource = str(request.WhichOneof("what"))
        command = request.exec
        fields = {
            "stdin": command.stdin or request.attach.stdin,
            "stdout": True,
            "stderr": not command.tty,
            "tty": command.tty,
            "container": request.container,
            "command": command_for_review(command),
        }
    await review_connect(objects, plural, subresource, "" if port.node else request.namespace, name, fields)


def command_for_review(request: streams.ExecRequest) -> list[str]:
    """Returns an exec request's command as admission sees it.

    PodExecOptions has no fields for a user, a working directory or variables, although a variable such as
    PATH decides what a command does. So they appear as the programs that would have the same effect, and a
    policy that allows only certain commands does not match the request.
    """
    prefix = ["runuser", f"--user={request.user}", "--"] if request.user else []
    if request.working_dir or request.env:
        prefix.append("env")
    if request.working_dir:
        prefix.append(f"--chdir={request.working_dir}")
    prefix += [f"{name}={value}" for name, value in sorted(request.env.items())]
    return [*prefix, *request.command]
