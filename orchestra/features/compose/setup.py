"""Connects Compose to the hub and to the Agents service. Its code is loaded at first use."""

from typing import TYPE_CHECKING

from orchestra.aio.loading import import_in_thread
from orchestra.api.grpc.agent_service import AnswerQuery
from orchestra.api.grpc.server import GrpcApi
from orchestra.apiserver.admission.contract import Request
from orchestra.security.access.encryption.encrypted_store import EncryptedStore
from orchestra.security.access.filters.gate import Gate

if TYPE_CHECKING:
    from orchestra.control.agents.delivery.rounds import Rounds
    from orchestra.features.compose.api.docker_socket.queries import ContainerQueries
    from orchestra.features.compose.control.pod_feed import ComposePodFeed


def load_pod_feed(rounds: "Rounds") -> "ComposePodFeed":
    from orchestra.features.compose.control.pod_feed import ComposePodFeed

    return ComposePodFeed(rounds)


def add_docker_socket(server: GrpcApi, gate: Gate) -> None:
    """Lets agents ask on behalf of pods that have Docker's socket."""
    queries: ContainerQueries | None = None

    async def load() -> AnswerQuery:
        nonlocal queries
        await import_in_thread("orchestra.features.compose.api.docker_socket.queries")
        from orchestra.features.compose.api.docker_socket.queries import ContainerQueries

        queries = queries or ContainerQueries(gate, server.pod_streams)
        return queries.answer

    server.agents.container_queries = load


async def record_deployers(gate: Gate, store: EncryptedStore, request: Request) -> None:
    from orchestra.features.compose.api import deployers

    await deployers.record_deployers(gate, store, request)
