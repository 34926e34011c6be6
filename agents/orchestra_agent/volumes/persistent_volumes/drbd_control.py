"""The interface through which the rest of the agent reaches the manager of mirrored volumes."""

from abc import abstractmethod

from orchestra.aio.actor import Actor
from orchestra.pb import storage


class DrbdControl(Actor):
    @abstractmethod
    async def flush(self, name: str) -> None:
        """Writes the cached data of a volume to disk, if it is mirrored."""

    @abstractmethod
    async def take_down(self, volume: storage.PersistentVolume) -> None:
        """Takes a volume's copy from DRBD, so that its files can be erased."""

    @abstractmethod
    async def shut_down(self, seconds: float) -> None:
        """Takes all copies from DRBD before the machine shuts down. Call it after the pods have stopped."""
