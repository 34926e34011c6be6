"""The Agents service while there is no leader."""

from collections.abc import AsyncIterator
from typing import Any

import pytest

from orchestra.api.grpc import agent_service as service
from orchestra.api.grpc.agent_service import AgentsService
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.store.kv.contract import StoreUnavailable


class _Context:
    def peer(self) -> str:
        return "unix:agent"

    def invocation_metadata(self) -> tuple[tuple[str, str], ...]:
        return ()


async def _register() -> AsyncIterator[bytes]:
    yield agent.AgentMessage(register=agent.Register(name="n1")).SerializeToString()


async def test_an_agent_is_refused_when_the_leader_cannot_be_watched(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(service, "LEADER_WAIT_SECONDS", 0.05)
    asked = []

    async def changed() -> None:
        asked.append(1)
        raise StoreUnavailable("the store has ended")

    context: Any = _Context()
    gate = AgentsService("m1", lambda: None, changed)
    (answer,) = [each async for each in gate.Session(_register(), context)]
    assert answer.refused.retry_after_ms == service.RETRY_MS
    assert len(asked) == 1
