"""FaultyDisk: the real disk, with injected faults."""

from pathlib import Path

from orchestra.store.persistence.disk import SystemDisk, WritableFile


class FaultyDisk(SystemDisk):
    """Raises each fault as long as it is set."""

    def __init__(self) -> None:
        super().__init__()
        self.write_error: OSError | None = None
        self.sync_error: OSError | None = None
        # How many bytes of a failing write still reach the file.
        self.written_before_error = 0
        # Only files with this in their names fail.
        self.only = ""
        self.syncs = 0

    def create(self, path: Path) -> WritableFile:
        return _FaultyFile(self, path, super().create(path))

    def append(self, path: Path, offset: int) -> WritableFile:
        return _FaultyFile(self, path, super().append(path, offset))


class _FaultyFile:
    def __init__(self, disk: FaultyDisk, path: Path, file: WritableFile) -> None:
        self._disk = disk
        self._path = path
        self._file = file

    def write(self, data: bytes) -> None:
        # Read once: another thread may clear it meanwhile.
        error = self._disk.write_error
        if error is not None and self._disk.only in self._path.name:
            self._file.write(data[: self._disk.written_before_error])
            raise error
        self._file.write(data)

    def sync(self) -> None:
        error = self._disk.sync_error
        if error is not None and self._disk.only in self._path.name:
            raise error
        self._disk.syncs += 1
        self._file.sync()

    def allocate(self, size: int) -> None:
        error = self._disk.write_error
        if error is not None and self._disk.only in self._path.name:
            raise error
        self._file.allocate(size)

    def truncate(self, size: int) -> None:
        self._file.truncate(size)

    def close(self) -> None:
        self._file.close()
