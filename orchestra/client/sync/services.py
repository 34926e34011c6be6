"""The blocking forms of `Client.backups`, `Client.faults` and `Client.vpn`, imported at first use."""

from orchestra.client.calls.backup_ledger import BackupLedgerCalls
from orchestra.client.calls.faults import FaultCalls
from orchestra.client.calls.vpn import VpnCalls
from orchestra.client.sync.wrapping import Wrapper, blocking, iterating


class SyncBackupLedgerCalls(Wrapper[BackupLedgerCalls]):
    """Controls scheduled backups, and restores from them. Every method may raise ApiError."""

    back_up = blocking(BackupLedgerCalls.back_up)
    change_password = blocking(BackupLedgerCalls.change_password)
    disable = blocking(BackupLedgerCalls.disable)
    preview = blocking(BackupLedgerCalls.preview)
    choose = blocking(BackupLedgerCalls.choose)
    enable = blocking(BackupLedgerCalls.enable)
    report = blocking(BackupLedgerCalls.report)
    cancel_restore = blocking(BackupLedgerCalls.cancel_restore)
    list = blocking(BackupLedgerCalls.list)
    read = iterating(BackupLedgerCalls.read)
    start_restore = blocking(BackupLedgerCalls.start_restore)
    wait_for_restore = blocking(BackupLedgerCalls.wait_for_restore)


class SyncVpnCalls(Wrapper[VpnCalls]):
    """Manages the VPN's clients and its gateway. Every method may raise ApiError."""

    add = blocking(VpnCalls.add)
    gateway = blocking(VpnCalls.gateway)
    list = blocking(VpnCalls.list)
    remove = blocking(VpnCalls.remove)
    renew = blocking(VpnCalls.renew)
    set_gateway = blocking(VpnCalls.set_gateway)


class SyncFaultCalls(Wrapper[FaultCalls]):
    """Injects faults into a running cluster, as an administrator. Every method may raise ApiError."""

    inject = blocking(FaultCalls.inject)
    list = blocking(FaultCalls.list)
    read_probe = blocking(FaultCalls.read_probe)
    start_probe = blocking(FaultCalls.start_probe)
    undo = blocking(FaultCalls.undo)
