"""Small actors that pass a change in one of the agent's components on to the others."""

from orchestra.aio.actor import Actor
from orchestra_agent.daemon.parts import AgentParts
from orchestra_agent.node.address import is_assigned
from orchestra_agent.pods.messages import exit_event


class AddressFollower(Actor):
    """Adapts the node to each change of its IP address. `stored` is the previous agent's address, or ""."""

    def __init__(self, parts: AgentParts, stored: str) -> None:
        self._parts = parts
        self._stored = stored

    async def run(self) -> None:
        parts = self._parts
        if self._stored and self._stored != parts.address.value:
            await parts.address_change.address_changed(self._stored)
            await parts.network.sync()
        # A restart of this actor must not restart the containers again.
        self._stored = ""
        parts.store.save_address(parts.address.value)
        # `before` equals `now` if the address has only disappeared from the machine's interfaces, or has
        # reappeared there, or if only the machine's uplink has changed.
        async for before in parts.address.changes():
            now = parts.context.node.address = parts.address.value
            parts.store.save_address(now)
            await parts.node_port_proxy.move(now)
            await parts.network.configure()
            parts.move_listeners()
            await parts.network.sync()
            parts.reporter.node_changed()
            if now != before:
                await parts.address_change.address_changed(before)
                # If the machine no longer has the old address, the session's connection cannot work.
                if not is_assigned(before):
                    parts.session.reconnect()


async def stop_if_displaced(parts: AgentParts) -> None:
    """Stops all but the static pods if another machine, such as a clone, has this node's name."""
    registration = parts.session.registration
    while True:
        seen = registration.version
        if registration.displaced:
            await parts.updates.stop_duplicates()
        await registration.wait_for_change(seen)


async def pass_on_exits(parts: AgentParts) -> None:
    """Passes the exit of each container from the spawner to the worker of its pod. Raises: RuntimeLost."""
    async for exit_ in parts.runtime.exits():
        if parts.node_views.actor is not None:
            parts.node_views.actor.exited(exit_.container)
        worker = parts.registry.get(exit_.pod)
        if worker is not None:
            await parts.registry.tell(worker, exit_event(exit_))
