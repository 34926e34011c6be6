"""Relays between callers and agents."""

import asyncio
import contextvars
from collections.abc import AsyncIterator

import pytest

from orchestra.aio.rpc.contract import CallError, Code
from orchestra.api.requests.pod_streams import right_to_open
from orchestra.base.errors import BadRequest, NotFound, TooManyRequests, Unavailable
from orchestra.control.agents.requests import relays
from orchestra.pb import streams_v1_pb2 as streams
from orchestra.security.access.calls import CALLER, Caller
from orchestra.security.auth.model import User


async def saying(*messages: streams.StreamOutput) -> AsyncIterator[bytes]:
    for message in messages:
        yield message.SerializeToString()


def the_end(error: str = "") -> streams.StreamOutput:
    return streams.StreamOutput(end=streams.StreamEnd(error=error))


async def answered(*messages: streams.StreamOutput) -> list[bytes]:
    """What a caller gets when the agent sends these messages."""
    all_ = relays.StreamRelays()
    relay = all_.open("n1", "the log")
    agent = asyncio.create_task(anext(all_.accept(relay.id, saying(*messages))))
    try:
        return [piece async for piece in relay.outputs()]
    finally:
        all_.close(relay)
        agent.cancel()
        await asyncio.gather(agent, return_exceptions=True)
        assert len(all_) == 0


async def test_a_relay_ends_only_with_the_agents_last_message() -> None:
    said = streams.StreamOutput(data=b"x", stderr=b"y", exit_code=3)
    assert await answered(said, the_end()) == [said.SerializeToString()]
    with pytest.raises(BadRequest, match="no such thing"):
        await answered(said, the_end("no such thing"))
    with pytest.raises(Unavailable, match='agent of node "n1" was lost while it sent the log'):
        await answered(said)


async def test_a_relay_survives_the_end_of_the_callers_call() -> None:
    async def leaving() -> AsyncIterator[bytes]:
        yield b"x"
        raise CallError(Code.CANCELLED, "the call has ended")

    all_ = relays.StreamRelays()
    given = all_.accept(all_.open("n1", "the command", leaving()).id, saying(the_end()))
    assert await anext(given) == b"x"
    more = asyncio.create_task(anext(given))
    await asyncio.sleep(0)
    assert not more.done(), "the agent ends its call itself"
    more.cancel()
    await asyncio.gather(more, return_exceptions=True)


async def test_the_number_of_relays_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(relays, "RELAYS_MAX", 2)
    all_ = relays.StreamRelays()
    first, _ = all_.open("n1", "a"), all_.open("n1", "b")
    with pytest.raises(TooManyRequests, match="passes on 2 logs"):
        all_.open("n1", "c")
    all_.close(first)
    all_.open("n1", "c")


async def test_the_masters_own_relays_count_apart(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(relays, "RELAYS_MAX", 1)
    monkeypatch.setattr(relays, "MASTERS_RELAYS_MAX", 2)
    all_ = relays.StreamRelays()
    first, _ = all_.open("n1", "a", for_master=True), all_.open("n1", "b")
    all_.open("n1", "c", for_master=True)
    with pytest.raises(TooManyRequests, match="already have 2 connections"):
        all_.open("n1", "d", for_master=True)
    all_.close(first)
    all_.open("n1", "d", for_master=True)


async def test_a_user_cannot_ask_for_a_relay_of_the_masters() -> None:
    class Ann(Caller):
        actor = User("ann")

    asked = streams.StreamRequest(port=streams.PortRequest(port=1, for_master=True))
    right_to_open(asked)
    (context := contextvars.copy_context()).run(CALLER.set, Ann())
    with pytest.raises(BadRequest, match="only a master"):
        context.run(right_to_open, asked)


async def test_a_relay_accepts_one_stream_and_only_while_it_waits(monkeypatch: pytest.MonkeyPatch) -> None:
    all_ = relays.StreamRelays()
    relay = all_.open("n1", "the log")
    agent = asyncio.create_task(anext(all_.accept(relay.id, saying())))
    await asyncio.sleep(0)
    for id_ in (relay.id, "made-up"):
        with pytest.raises(NotFound):
            all_.accept(id_, saying())
    all_.close(relay)
    agent.cancel()
    await asyncio.gather(agent, return_exceptions=True)
    monkeypatch.setattr(relays, "DIAL_SECONDS", 0.01)
    with pytest.raises(Unavailable, match="within"):
        await anext(all_.open("n1", "the log").outputs())
