"""BlockingReader: Client's `get`, `list`, `kinds` and a simple `exec` without asyncio, for short commands."""

import time
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, TypeVar

from google.protobuf.message import DecodeError, Message
from google.protobuf.unknown_fields import UnknownFieldSet

from orchestra.aio.rpc.blocking import BlockingCallError, BlockingChannel
from orchestra.aio.rpc.metadata import HAS_OTHER_MASTERS, MASTER_TIME, WARNING, clock_ahead_ns
from orchestra.base.errors import Unavailable
from orchestra.client.credentials import NO_CREDENTIALS, Credentials
from orchestra.objects.kinds import BY_NUMBER, Kind, ObjectOrAnyT, ObjectT_co
from orchestra.pb import api_v1_reads_pb2 as api

if TYPE_CHECKING:
    from orchestra.pb import core
    from orchestra.pb.api_v1_custom_pb2 import ServedKind

_Response = TypeVar("_Response", bound=Message)


class Page(NamedTuple, Generic[ObjectT_co]):
    """What the verbs use of an ObjectList."""

    items: Sequence[ObjectT_co]
    revision: int


class BlockingReader:
    """Reads from the first master that accepts a connection. Its coroutines never wait for an event loop.

    Every method raises BlockingCallError where Client would try another master, read a second page, pass on a
    warning or raise an ApiError: the caller repeats the read with a Client.
    """

    def __init__(self, target: str, credentials: Credentials = NO_CREDENTIALS) -> None:
        self._credentials = credentials
        self._target = target
        self._channel: BlockingChannel | None = None
        self._ahead_ns = 0

    def now_ns(self) -> int:
        """The wall time by the master's clock. Units: nanoseconds since the Unix epoch."""
        return time.time_ns() + self._ahead_ns

    async def get(self, kind: Kind[ObjectOrAnyT] | str, namespace: str, name: str) -> ObjectOrAnyT:
        """One object."""
        request = api.EncodedGetRequest(namespace=namespace, name=name, **_naming(kind))
        obj: ObjectOrAnyT = _decode(kind, self._call("Get", request, api.EncodedObject()))
        return obj

    async def kinds(self, *, only_custom: bool = False) -> "Sequence[ServedKind]":
        """Every served version of every kind."""
        from orchestra.pb.api_v1_custom_pb2 import KindsRequest, KindsResponse

        return self._call("Kinds", KindsRequest(only_custom=only_custom), KindsResponse()).kinds

    async def list(
        self, kind: Kind[ObjectOrAnyT] | str, namespace: str = "", *, labels: str = "", fields: str = ""
    ) -> Page[ObjectOrAnyT]:
        """The objects of a kind, if they fit into one page."""
        request = api.EncodedListRequest(
            **_naming(kind),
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
        """Runs a command without input in a container, passes on its output, and returns its exit code.

        Raises: BlockingCallError only if the command has certainly not started, and otherwise ApiError.
        """
        from orchestra.pb import streams_v1_pb2 as streams

        request = streams.StreamInput()
        request.open.namespace = pod.metadata.namespace
        request.open.pod = pod.metadata.name
        request.open.container = container
        request.open.exec.command.extend(command)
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
        return (*self._credentials.metadata(), *((HAS_OTHER_MASTERS,) if "," in self._target else ()))

    def _call(self, method: str, request: Message, response: _Response) -> _Response:
        data, metadata = self._connected().unary(
            f"/orchestra.api.v1.Objects/{method}", request.SerializeToString(), self._metadata()
        )
        try:
            response.ParseFromString(data)
        except DecodeError as error:
            raise BlockingCallError("the answer is no message") from error
        if WARNING in dict(metadata):
            raise BlockingCallError("the master warns")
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


def _naming(kind: Kind | str) -> dict[str, Any]:
    if isinstance(kind, str):
        return {"resource": kind}
    return (
        {"kind": kind.number}
        if kind.is_built_in
        else {"resource": f"{kind.plural}.{kind.version}.{kind.group}"}
    )


def _decode(kind: Kind | str, encoded: api.EncodedObject) -> Any:
    """Decodes one object without the messages of other kinds."""
    field = UnknownFieldSet(encoded)[0]
    if (built_in := BY_NUMBER.get(field.field_number)) is not None:
        return built_in.message.FromString(field.data)
    from orchestra.client.custom_forms import from_message
    from orchestra.pb.api_v1_custom_pb2 import CustomObject

    return from_message(CustomObject.FromString(field.data), kind)
