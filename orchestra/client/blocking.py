"""A blocking subset of `Client`: `get`, `list`, `kinds` and a simple `exec`, without asyncio.

Importing asyncio is slow, so the command line first tries short commands such as `orchestra get pods` with a
`BlockingReader`. It handles only the simple case, and the command falls back to `Client` for everything else.

The `api.Encoded*` messages are wire-compatible with those that `Client` uses. They are faster to import,
because they do not need the protobuf classes of all kinds.
"""

import time
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, TypeVar

from google.protobuf.message import Message
from google.protobuf.unknown_fields import UnknownFieldSet

from orchestra.aio.rpc.blocking import BlockingCallError, BlockingChannel
from orchestra.aio.rpc.metadata import HAS_OTHER_MASTERS, MASTER_TIME, WARNING, clock_ahead_ns
from orchestra.base.errors import Unavailable
from orchestra.base.versions import OLDEST_PEER
from orchestra.client.credentials import NO_CREDENTIALS, Credentials
from orchestra.objects.kinds import BY_NUMBER, Kind, ObjectOrAnyT, ObjectT_co
from orchestra.pb import PARSE_ERRORS
from orchestra.pb import api_v1_reads_pb2 as api

if TYPE_CHECKING:
    from orchestra.pb import core
    from orchestra.pb.api_v1_custom_pb2 import ServedKind

_Response = TypeVar("_Response", bound=Message)


class Page(NamedTuple, Generic[ObjectT_co]):
    """A list result, with those fields of `Client.list`'s result that the command line uses."""

    items: Sequence[ObjectT_co]
    # The list's resourceVersion.
    revision: int


class BlockingReader:
    """Reads from the first master in `target` (comma-separated addresses) that accepts a connection.

    The methods are coroutines so that code written for Client can call them, but they block and never
    suspend.

    A read raises BlockingCallError if it fails, if the result has a second page, if the response has a
    warning, or if the master may be too old. The caller then repeats the read with a Client, which handles
    those cases.
    """

    def __init__(self, target: str, credentials: Credentials = NO_CREDENTIALS) -> None:
        self._credentials = credentials
        self._target = target
        self._channel: BlockingChannel | None = None
        # How far the master's clock is ahead of this machine's.
        self._ahead_ns = 0

    def now_ns(self) -> int:
        """Returns the wall time by the master's clock, in nanoseconds since the Unix epoch."""
        return time.time_ns() + self._ahead_ns

    async def get(self, kind: Kind[ObjectOrAnyT] | str, namespace: str, name: str) -> ObjectOrAnyT:
        """Returns one object."""
        request = api.EncodedGetRequest(namespace=namespace, name=name, **_kind_fields(kind))
        obj: ObjectOrAnyT = _decode(kind, self._call("Get", request, api.EncodedObject()))
        return obj

    async def kinds(self, *, only_custom: bool = False) -> "Sequence[ServedKind]":
        """Returns every served version of every kind."""
        from orchestra.pb.api_v1_custom_pb2 import KindsRequest, KindsResponse

        return self._call("Kinds", KindsRequest(only_custom=only_custom), KindsResponse()).kinds

    async def list(
        self, kind: Kind[ObjectOrAnyT] | str, namespace: str = "", *, labels: str = "", fields: str = ""
    ) -> Page[ObjectOrAnyT]:
        """Returns the objects of a kind, if they fit into one page."""
        request = api.EncodedListRequest(
            **_kind_fields(kind),
            namespace=namespace,
            label_selector=labels,
            field_selector=fields,
        )
        answer = self._call("List", request, api.EncodedListResponse())
        if getattr(answer.metadata, "continue"):
            raise BlockingCallError("there are more pages")
        return Page([_decode(kind, item) for item in answer.items], int(answer.metadata.resourceVersion))

    def run_command(
        self,
        pod: "core.Pod",
        container: str,
        command: Sequence[str],
        write: Callable[[bytes], None],
        write_error: Callable[[bytes], None],
    ) -> int:
        """Runs a command in a container, without stdin, and returns its exit code.

        `write` gets the command's stdout, and `write_error` its stderr. If the connection ends, the command
        keeps running.

        Raises: BlockingCallError only if the command has certainly not started, and otherwise ApiError.
        """
        from orchestra.pb import streams_v1_pb2 as streams

        request = streams.StreamInput()
        request.open.namespace = pod.metadata.namespace
        request.open.pod = pod.metadata.name
        request.open.container = container
        request.open.exec.command.extend(command)
        request.open.exec.outlasts_call = request.open.exec.discards_output = True
        answers = self._connected().stream(
            "/orchestra.streams.v1.Streams/Open", request.SerializeToString(), self._metadata()
        )
        has_started = False
        try:
            for message in map(streams.StreamOutput.FromString, answers):
                has_started = True
                if message.HasField("exit_code"):
                    return message.exit_code
                if message.data:
                    write(message.data)
                if message.stderr:
                    write_error(message.stderr)
        except BlockingCallError as failure:
            from orchestra.aio.rpc.contract import CallError
            from orchestra.aio.rpc.status import from_call_error

            failed = CallError(failure.code, str(failure), trailing_metadata=failure.metadata)
            error = from_call_error(failed, self._target)
            if error.not_done and not has_started:
                raise
            raise error from None
        raise Unavailable("the stream ended without the command's exit code")

    def close(self) -> None:
        """Ends the connection."""
        if self._channel is not None:
            self._channel.close()

    def _connected(self) -> BlockingChannel:
        if self._channel is None:
            self._channel = self._connect()
        return self._channel

    def _metadata(self) -> tuple[tuple[str, str], ...]:
        if "," in self._target:
            # This metadata entry asks a master that cannot serve the call right now to fail it instead of
            # waiting, so that the client can try another master.
            return (*self._credentials.metadata(), HAS_OTHER_MASTERS)
        return self._credentials.metadata()

    def _call(self, method: str, request: Message, response: _Response) -> _Response:
        channel = self._connected()
        data, metadata = channel.unary(
            f"/orchestra.api.v1.Objects/{method}", request.SerializeToString(), self._metadata()
        )
        if channel.announced_release is None or channel.announced_release < OLDEST_PEER:
            raise BlockingCallError("the master may be too old")
        try:
            response.ParseFromString(data)
        except PARSE_ERRORS as error:
            raise BlockingCallError("the response is not a valid protobuf message") from error
        if WARNING in dict(metadata):
            raise BlockingCallError("the response has a warning")
        self._ahead_ns = clock_ahead_ns(str(dict(metadata).get(MASTER_TIME, "")))
        return response

    def _connect(self) -> BlockingChannel:
        for address in self._target.split(","):
            try:
                tls = self._credentials.tls(address.strip())
                return BlockingChannel(address.strip(), tls, has_others="," in self._target)
            except ConnectionRefusedError:
                continue
        raise BlockingCallError(f"cannot reach any master at {self._target}")


def _kind_fields(kind: Kind | str) -> dict[str, Any]:
    """Returns the request field that identifies the kind, as keyword arguments."""
    if isinstance(kind, str):
        return {"resource": kind}
    if kind.is_built_in:
        return {"kind": kind.number}
    return {"resource": f"{kind.plural}.{kind.version}.{kind.group}"}


def _decode(kind: Kind | str, encoded: api.EncodedObject) -> Any:
    """Decodes one object, without importing the generated messages of other kinds."""
    # The server sends a message with one field, whose number identifies the kind. EncodedObject declares no
    # fields, so protobuf keeps it as an unknown field.
    field = UnknownFieldSet(encoded)[0]
    built_in = BY_NUMBER.get(field.field_number)
    if built_in is not None:
        return built_in.message.FromString(field.data)
    from orchestra.client.custom_forms import from_message
    from orchestra.pb.api_v1_custom_pb2 import CustomObject

    # This is a custom resource.
    return from_message(CustomObject.FromString(field.data), kind)
