"""Saves a pod's checkpoints in the runtime, which outlives the agent."""

from orchestra_agent.runtime.contract import Runtime


class CheckpointWriter:
    """Saves one pod's checkpoint when it has changed."""

    def __init__(self, runtime: Runtime, uid: str) -> None:
        self._runtime = runtime
        self._uid = uid
        self._saved = ""
        # Exits that the runtime can forget once the next checkpoint is saved.
        self._exited: list[str] = []

    def add_exit(self, container: str) -> None:
        """Tells that the next checkpoint contains this container's exit."""
        self._exited.append(container)

    def save(self, checkpoint: str) -> None:
        """Gives the runtime the checkpoint, unless nothing has changed."""
        if checkpoint != self._saved or self._exited:
            exited, self._exited, self._saved = self._exited, [], checkpoint
            self._runtime.save_checkpoint(self._uid, checkpoint, exited)
