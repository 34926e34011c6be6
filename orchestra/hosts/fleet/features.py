"""What features add to `orchestra fleet` and `orchestra install`. All steps raise OrchestraError."""

from collections.abc import Awaitable, Callable, Sequence
from typing import NamedTuple, Protocol

from orchestra.hosts.fleet.bundles.builder import BundleBuilder
from orchestra.hosts.fleet.kept.data_objects import DataOwner
from orchestra.hosts.fleet.operation import FleetOperation
from orchestra.hosts.fleet.preflight import MachineCheck
from orchestra.hosts.fleet.programs import ProgramSupply
from orchestra.hosts.fleet.remote import RemoteHost
from orchestra.objects.problems.problem import Problem


class Survey(NamedTuple):
    """The result of a survey, apart from each host's `place`."""

    problems: dict[RemoteHost, list[Problem]]
    # Whether the cluster will certainly have a mesh.
    needs_mesh: bool = False
    # Whether it may have one. The masters have the last word on the sites, and are then asked.
    may_need_mesh: bool = False
    # The names of the new masters that take the Secrets to another site.
    remote_masters: Sequence[str] = ()


class Mesh(Protocol):
    """The steps for a fleet whose hosts may be at several sites."""

    async def survey(self) -> Survey: ...
    async def ensure_wireguard(self, supply: ProgramSupply) -> None: ...
    async def readmit_agents(self) -> None: ...
    async def explain_failures(self, remotes: Sequence[RemoteHost]) -> None: ...
    async def connect(
        self,
        new_agents: Sequence[RemoteHost],
        join: Callable[[RemoteHost], Awaitable[None]],
        bundles: BundleBuilder,
    ) -> bool: ...
    async def problems_of_ready_nodes(self, ready: Sequence[RemoteHost]) -> dict[str, str]: ...
    async def check_removable(self, remote: RemoteHost) -> None: ...


class Restore(Protocol):
    """The steps that create a new cluster from a backup."""

    @property
    def needs_restic(self) -> bool: ...
    @property
    def has_mirrored_volumes(self) -> bool: ...
    async def check(self, fleet: FleetOperation) -> None: ...
    async def restore_data_dir(self, remote: RemoteHost) -> None: ...
    async def finish(self, fleet: FleetOperation) -> None: ...


class FleetFeatures(NamedTuple):
    # Each installs or updates one program, if the host needs it.
    programs: Sequence[Callable[[ProgramSupply], Awaitable[None]]] = ()
    # Without it, all hosts are taken to be at one site.
    mesh: Callable[[FleetOperation], Mesh] | None = None
    mirror_problems: MachineCheck = lambda _facts, _purpose: ()
    data_owner: DataOwner | None = None
