"""The spawner's event loop: it answers the agent and supervises running containers. Start at `daemon`."""
