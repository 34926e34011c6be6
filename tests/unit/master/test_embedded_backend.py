"""The embedded store's backend, on a mock member."""

import asyncio
from unittest.mock import AsyncMock, Mock

from orchestra.master.embedded_backend import EmbeddedBackend
from orchestra.pb import trust_v1_pb2
from tests.waiting import until


async def test_files_with_plain_secrets_are_replaced_after_a_restart(tmp_path):
    async def start_master(stage):
        """Runs a master's task for the old files for a second. Returns whether it has replaced them."""
        gate = Mock()
        supervisor = Mock()
        gate.keys = Mock(is_secure=stage == trust_v1_pb2.SECURE, trust=Mock(stage=stage), wait_until=until)
        member = Mock(member_id="1", snapshots=AsyncMock())
        settings = Mock(data_dir=tmp_path, backups=None, etcd_listen="")
        await EmbeddedBackend(settings, member, None, gate=gate).start(supervisor, "", Mock())
        if run := dict(call.args for call in supervisor.start.call_args_list).get("old-files"):
            task = asyncio.create_task(run())
            await asyncio.wait([task], timeout=1)
            task.cancel()
        return member.snapshots.replace_files.called

    assert not await start_master(trust_v1_pb2.MOVING)
    assert await start_master(trust_v1_pb2.SECURE)
    assert not await start_master(trust_v1_pb2.SECURE)
