"""The spawner's end of its connection to the agent."""

import socket

import pytest

from orchestra_agent.runtime.spawner.server.connection import AgentConnection


@pytest.mark.parametrize("malformed", [b"", b"{", b"\xff", b"[]", b'{"op": "list"}'])
def test_a_malformed_frame_only_breaks_the_connection(malformed: bytes) -> None:
    """An exception would end the spawner, and with it every container of the node."""
    spawner_end, agent_end = socket.socketpair()
    with spawner_end, agent_end:
        connection = AgentConnection(spawner_end)
        for frame in (b'{"op": "version", "id": 1}', malformed):
            agent_end.sendall(len(frame).to_bytes(4, "big") + frame)
        assert list(connection.receive()) == [{"op": "version", "id": 1}]
        assert connection.broken
