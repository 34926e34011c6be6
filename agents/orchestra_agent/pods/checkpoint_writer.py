"""Saves a pod's checkpoint in the container runtime, whose process outlives the agent."""

from orchestra_agent.runtime.contract import Runtime


class CheckpointWriter:
    """Saves one pod's checkpoint when it has changed."""

    def __init__(self, runtime: Runtime, uid: str) -> None:
        self._runtime = runtime
        self._uid = uid
        # The checkpoint that was saved last.
        self._saved = ""
        # The containers that have exited since the last save. The runtime reports a container's exit again to
        # a restarted agent, unless `save_checkpoint` has told it that a checkpoint already records that exit.
        self._exited: list[str] = []

    def add_exit(self, container: str) -> None:
        """Notes that the next checkpoint includes the exit of `container`.

        `container` is `<pod uid>/<container name>/<run>`.
        """
        self._exited.append(container)

    def save(self, checkpoint: str) -> None:
        """Sends the checkpoint to the runtime, unless it is unchanged and there are no new exits."""
        if checkpoint != self._saved or self._exited:
            exited = self._exited
            self._exited = []
            self._saved = checkpoint
            self._runtime.save_checkpoint(self._uid, checkpoint, exited)
