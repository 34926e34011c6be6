"""Tells agents where the tags of the masters' registry point, so that none goes on using an older image."""

from collections.abc import Hashable

from orchestra.control.agents.sessions import Sessions
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.store import image_records
from orchestra.store.kv.contract import Store


class TagFeed:
    """Follows the tags in the store, and sends each change to all agents."""

    def __init__(self, store: Store, sessions: Sessions) -> None:
        self._store, self._sessions = store, sessions
        # An encoded order for each tag. An agent that has been away catches up from these.
        self.snapshot: dict[Hashable, bytes] = {}

    async def run(self) -> None:
        """Follows the store until it is cancelled."""
        async for key, record in image_records.follow(self._store, image_records.TAGS):
            if record is None:
                # A deleted tag is not announced: nodes keep the image that they have under this name.
                self.snapshot.pop(key, None)
                continue
            tag = agent.ImageTag(name=f"{record.repository}:{record.name}", digest=record.digest)
            order = agent.Order(object=agent.OrderedObject(image_tag=tag))
            entry = agent.Orders(orders=[order]).SerializeToString()
            if self.snapshot.get(key) != entry:
                self.snapshot[key] = entry
                self._sessions.push_to_all(key, entry)
