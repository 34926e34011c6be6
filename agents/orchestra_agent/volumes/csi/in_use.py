"""Reports the attachable CSI volumes that the node uses, so that the control plane does not detach them.

The message `VolumesInUse` in agent_v1.proto describes the protocol. A confirmation is valid only in the
session in which it was received.
"""

from collections.abc import Callable

from orchestra.pb import agent_v1_pb2 as wire


class VolumesInUse:
    """The list for Node.status.volumesInUse. `send` queues a new version of it for the master."""

    def __init__(self, send: Callable[[wire.VolumesInUse], None]) -> None:
        self._send = send
        # By a volume's unique name: the id of the first list with it in this session, or 0 if none was sent.
        self._first_ids: dict[str, int] = {}
        # The id of the newest list.
        self._id = 0

    def __contains__(self, name: str) -> bool:
        return name in self._first_ids

    def restore(self, name: str) -> None:
        """Adds a volume that was in use before the agent restarted. Call it before the first session."""
        self._first_ids[name] = 0

    def start_session(self) -> wire.VolumesInUse:
        """Returns the list for the first message of a new session, which the master does not confirm."""
        self._first_ids = dict.fromkeys(self._first_ids, 0)
        return wire.VolumesInUse(names=sorted(self._first_ids))

    def report(self, name: str) -> int:
        """Adds a volume. Returns the id that the master has to confirm before the volume may be mounted."""
        if not self._first_ids.get(name):
            self._first_ids[name] = self._id + 1
            self._send_list()
        return self._first_ids[name]

    def remove(self, name: str) -> None:
        """Removes a volume that is neither staged nor published, which lets the control plane detach it."""
        if self._first_ids.pop(name, None) is not None:
            self._send_list()

    def _send_list(self) -> None:
        self._id += 1
        self._send(wire.VolumesInUse(id=self._id, names=sorted(self._first_ids)))
