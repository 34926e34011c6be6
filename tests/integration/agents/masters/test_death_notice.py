"""A gRPC server takes the call that an agent encodes and its spawner sends."""

import asyncio
from collections.abc import AsyncIterator

import grpc
import grpc.aio

from orchestra_agent.masters.session.death_notice import encode_call
from orchestra_agent.runtime.spawner.server.death_notice import DeathNotice
from tests.waiting import DEADLINE_SECONDS

HOST = "127.0.0.1"


async def test_a_grpc_server_takes_what_the_spawner_sends() -> None:
    heard: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()

    async def vouch(request: bytes, context: grpc.aio.ServicerContext[bytes, bytes]) -> bytes:
        heard.set_result(request)
        return b""

    server = grpc.aio.server()
    handler = grpc.unary_unary_rpc_method_handler(vouch)  # type: ignore[arg-type]
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("s.Agents", {"Vouch": handler}),))
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    message = bytes(range(256)) * 3
    notice = DeathNotice(
        "127.0.0.1",
        port,
        encode_call(f"127.0.0.1:{port}", "/s.Agents/Vouch", message),
    )
    notice.schedule()
    assert notice.due
    await asyncio.to_thread(notice._call)
    assert await heard == message
    await server.stop(0)


async def test_the_call_is_held_and_repeated_until_the_master_answers() -> None:
    """Also when the call breaks, and while the master asks by keep-alive whether somebody is there."""
    calls, held, back = 0, asyncio.Event(), asyncio.Event()

    async def attend(request: bytes, context: grpc.aio.ServicerContext[bytes, bytes]) -> AsyncIterator[bytes]:
        nonlocal calls
        calls += 1
        if calls == 3:
            held.set()
            await back.wait()
            yield b""

    options = (("grpc.keepalive_time_ms", 100), ("grpc.keepalive_timeout_ms", 20_000))
    server = grpc.aio.server(options=options)
    handler = grpc.unary_stream_rpc_method_handler(attend)  # type: ignore[arg-type]
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("s.Agents", {"Attend": handler}),))
    port = server.add_insecure_port(f"{HOST}:0")
    await server.start()
    notice = DeathNotice(HOST, port, encode_call(f"{HOST}:{port}", "/s.Agents/Attend", b"x"), 60.0)
    speaking = asyncio.create_task(asyncio.to_thread(notice._call_until_answered))
    async with asyncio.timeout(DEADLINE_SECONDS):
        await held.wait()
        # Long enough for several keep-alive pings.
        await asyncio.sleep(0.5)
        assert not speaking.done()
        back.set()
        await speaking
    assert calls == 3
    await server.stop(0)
