"""The blocking forms of `Client.backups` and `Client.vpn`, imported at the first use of either."""

from orchestra.client.calls.backup_ledger import BackupLedgerCalls
from orchestra.client.calls.vpn import VpnCalls
from orchestra.client.sync.wrapping import Wrapper, blocking


class SyncBackupLedgerCalls(Wrapper[BackupLedgerCalls]):
    """Reports on scheduled backups, and asks for one. Every method may raise ApiError."""

    back_up = blocking(BackupLedgerCalls.back_up)
    report = blocking(BackupLedgerCalls.report)


class SyncVpnCalls(Wrapper[VpnCalls]):
    """Manages the VPN's clients and its gateway. Every method may raise ApiError."""

    add = blocking(VpnCalls.add)
    gateway = blocking(VpnCalls.gateway)
    list = blocking(VpnCalls.list)
    remove = blocking(VpnCalls.remove)
    renew = blocking(VpnCalls.renew)
    set_gateway = blocking(VpnCalls.set_gateway)
