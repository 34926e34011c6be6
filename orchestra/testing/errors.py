"""The errors of test clusters."""

from orchestra.base.errors import OrchestraError


class ClusterError(OrchestraError):
    """A test cluster did not start or stop, or its applications did not get ready."""


class CommandError(ClusterError):
    """A command has failed."""

    def __init__(self, command: str, exit_code: int, stdout: str, stderr: str) -> None:
        super().__init__(f"`{command}` exited with {exit_code}: {(stderr or stdout).strip()}")
        self.exit_code = exit_code
        self.stdout = stdout
        self.stderr = stderr


class FaultError(ClusterError):
    """A fault did not take effect, or the cluster did not recover from it."""


class NeedsRoot(ClusterError):
    """This needs a network namespace for each machine, which the cluster could not create."""
