"""Pruning deletes no part while it cannot tell what a backup needs."""

import pytest

from orchestra.base.errors import OrchestraError
from orchestra.features.backups.control.backup_file.encryption import encrypt_in_place
from orchestra.features.backups.control.destinations import LocalFolder
from orchestra.features.backups.control.job import BackupJob, Traffic
from orchestra.features.backups.control.parts.custody import Custody
from orchestra.features.backups.control.parts.store_layout import IDS_ITEM, PartList
from orchestra.features.backups.control.plan import Backup
from orchestra.pb.ledger_v1_pb2 import Ledger

BACKUP = Backup(1_700_000_000, "a" * 12)
NEEDED = "1" * 24
UNNEEDED = "2" * 24


@pytest.mark.parametrize("damaged", [NEEDED, IDS_ITEM, "orchestra annex"])
async def test_a_damaged_backup_keeps_all_parts_and_is_named(damaged, tmp_path):
    file = tmp_path / BACKUP.name
    file.write_bytes(b"thin")
    parts = PartList(BACKUP.series, [NEEDED])
    encrypt_in_place(file, "", [bytes(32)], [(IDS_ITEM, parts.encode().encode(), "")])
    intact = file.read_bytes()
    job = BackupJob(tmp_path / "backup", BACKUP, BACKUP.taken, tmp_path, 1, tmp_path / "keys")
    custody = Custody(job, Ledger(), LocalFolder(tmp_path), Traffic())
    await custody.claim()
    for name in (NEEDED, UNNEEDED):
        await custody.write(parts.folder, name, b"part")

    file.write_bytes(intact.replace(damaged.encode(), b"3" * len(damaged)))
    with pytest.raises(OrchestraError, match=f"while {BACKUP.name} is damaged"):
        await custody.prune()
    assert (await custody.destination.sizes_below(parts.folder)).keys() == {NEEDED, UNNEEDED, "owner"}

    file.write_bytes(intact)
    await custody.prune()
    assert (await custody.destination.sizes_below(parts.folder)).keys() == {NEEDED, "owner"}
