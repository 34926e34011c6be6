"""Adds the gRPC services of backups to a master's API."""

from orchestra.api.grpc.server import GrpcApi
from orchestra.features.backups.api.ledger import (
    BACKUP_LEDGER,
    RECOVERY,
    BackupLedgerService,
    RecoveryService,
)
from orchestra.features.backups.api.service import BACKUPS, BackupsService
from orchestra.features.registry.api.service import RegistryService


class BackupsApi:
    def __init__(self, server: GrpcApi, registry: RegistryService | None) -> None:
        self.ledger = BackupLedgerService(server.agents, server.forwarding)
        server.add(BACKUP_LEDGER, self.ledger)
        self.recovery = RecoveryService(server.agents, server.forwarding)
        server.add(RECOVERY, self.recovery)
        # Reads the data outside the store: the registry's images, and volumes on the nodes' disks.
        self.items = BackupsService(server.store, server.agents, server.forwarding, registry)
        server.add(BACKUPS, self.items)
