"""What features add to `orchestra fleet`, `install`, `uninstall` and `service`.

The imports are inside the functions, so that `orchestra install --help` loads none of them.
"""

from typing import TYPE_CHECKING

from orchestra.cli.command import Command

if TYPE_CHECKING:
    from orchestra.hosts.fleet.features import FleetFeatures


def fleet_features() -> "FleetFeatures":
    from orchestra.features.backups.hosts.fleet import ensure_restic
    from orchestra.features.compose.hosts import DATA_OWNER
    from orchestra.features.drbd.hosts import mirror_problems
    from orchestra.features.ingress.hosts.fleet import ensure_haproxy
    from orchestra.features.mesh.hosts.joining import FleetMesh
    from orchestra.hosts.fleet.features import FleetFeatures

    return FleetFeatures(
        programs=(
            ensure_haproxy,
            ensure_restic,
        ),
        mesh=FleetMesh,
        mirror_problems=mirror_problems,
        data_owner=DATA_OWNER,
    )


def fleet_command() -> Command:
    from orchestra.cli.verbs import fleet
    from orchestra.features.backups.commands.fleet_restore import RESTORE_FLAGS, backup_to_restore

    return fleet.command(
        fleet_features(),
        restore_flags=RESTORE_FLAGS,
        open_backup=backup_to_restore,
    )


def routing_limitations() -> list[str]:
    from orchestra.features.ingress.model import haproxy_program

    return haproxy_program.routing_limitations()
