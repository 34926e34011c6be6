"""Tells agents where the tags of the masters' registry point, so that none goes on using an older image."""

from orchestra.control.agents.delivery.rounds import Rounds
from orchestra.control.agents.delivery.shared_table import ALL_PODS, ALWAYS
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.store import image_records
from orchestra.store.kv.contract import Store


class TagFeed:
    """Follows the tags in the store, and sends each change to all agents."""

    def __init__(self, store: Store, rounds: Rounds) -> None:
        self._store = store
        self._rounds = rounds

    async def run(self) -> None:
        """Follows the store until it is cancelled."""
        async for key, record in image_records.follow(self._store, image_records.TAGS):
            if record is None:
                # A deleted tag is not announced: nodes keep the image that they have under this name.
                self._rounds.remove(key, b"")
                continue
            tag = agent.ImageTag(name=f"{record.repository}:{record.name}", digest=record.digest)
            order = agent.Order(object=agent.OrderedObject(image_tag=tag))
            self._rounds.put(key, agent.Orders(orders=[order]).SerializeToString(), ALWAYS, ALL_PODS)
