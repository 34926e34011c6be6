"""Sends every agent the digest of each tag in the built-in registry.

A node that has cached another image under the same tag then pulls it again, instead of running the older
image.
"""

from orchestra.control.agents.delivery.rounds import Rounds
from orchestra.control.agents.delivery.shared_table import ALL_PODS, ALWAYS_NEW
from orchestra.images import records
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.store.kv.contract import Store


class TagFeed:
    """Watches the tags in the store, and passes each change to `rounds`, which sends it to all agents."""

    def __init__(self, store: Store, rounds: Rounds) -> None:
        self._store = store
        self._rounds = rounds

    async def run(self) -> None:
        """Watches the store until it is cancelled."""
        # This yields the record of every existing tag, and then each change.
        async for key, record in records.follow(self._store, records.TAGS):
            if record is None:
                # The tag was deleted, so remove it from the table. An empty `update` sends the agents
                # nothing: nodes keep the image that they have cached under this tag.
                self._rounds.remove(key, update=b"")
                continue
            tag = agent.ImageTag(name=f"{record.repository}:{record.name}", digest=record.digest)
            order = agent.Order(object=agent.OrderedObject(image_tag=tag))
            update = agent.Orders(orders=[order]).SerializeToString()
            # With ALWAYS_NEW, an agent that reconnects is sent all tags again. `precedes=ALL_PODS` keeps pods
            # from overtaking this update while it waits for the next batch. Otherwise a pod that is created
            # right after a push could start with the old image.
            self._rounds.put(key, update, revision=ALWAYS_NEW, precedes=ALL_PODS)
