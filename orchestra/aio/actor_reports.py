"""Puts a supervision tree into the API's messages."""

from collections.abc import Sequence
from typing import Final

from orchestra.aio.supervisor import ActorStatus
from orchestra.pb import api_v1_actors_pb2 as pb

ACTORS_MAX: Final = 2000


def actors_report(process: str, actors: Sequence[ActorStatus]) -> pb.ActorsResponse:
    """Returns at most ACTORS_MAX actors in tree order, preferring crashed actors, then shallow ones."""

    def rank(index: int) -> tuple[bool, int]:
        return not actors[index].restarts, len(actors[index].ancestors)

    kept = sorted(sorted(range(len(actors)), key=rank)[:ACTORS_MAX])
    return pb.ActorsResponse(
        process=process, actors=[_message(actors[index]) for index in kept], omitted=len(actors) - len(kept)
    )


def _message(actor: ActorStatus) -> pb.ActorStatus:
    return pb.ActorStatus(
        name=actor.name,
        ancestors=actor.ancestors,
        running=actor.running,
        dormant=actor.dormant,
        restarts=actor.restarts,
        keeps_crashing=actor.keeps_crashing,
        # An exception's text may have surrogates, which protobuf refuses.
        last_error=actor.last_error.encode(errors="replace").decode(),
        queue_length=actor.queue_length,
    )
