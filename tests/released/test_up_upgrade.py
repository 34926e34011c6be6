"""An idle `orchestra up` of 0.6.0 executes today's code if its files have been upgraded meanwhile."""

import os
import signal
import sys
from pathlib import Path

from orchestra.hosts.local.cluster import free_port
from orchestra.objects.kinds import NODE
from scripts.installer.programs import ROOT
from tests.integration.clusters import PATIENT, patient_client
from tests.integration.test_up_process import children, running_up, stopped_by
from tests.released.site import ORCHESTRA
from tests.released.versions import old_code
from tests.waiting import until, until_heard


async def test_it_keeps_its_cluster_restarts_a_master_and_leaves_nothing(tmp_path: Path) -> None:
    installed = tmp_path / "installed"
    installed.symlink_to(old_code("0.6.0"))
    temporary = tmp_path / "temporary"
    temporary.mkdir()
    port = free_port()
    command = sys.executable, "-P", "-c", ORCHESTRA, "up", "--agents=1", f"--port={port}", PATIENT
    variables = {"PYTHONPATH": f"{installed}:{installed / 'agents'}", "TMPDIR": str(temporary)}
    async with running_up(*command, **variables) as up, patient_client(f"127.0.0.1:{port}") as client:
        # The waiting program sets this name once Python has read its file.
        await until(lambda: Path(f"/proc/{up.pid}/comm").read_text() == "orchestra\n")
        (master,) = children(up, "master")
        (agent,) = children(up, "agent")
        installed.unlink()
        installed.symlink_to(ROOT)

        os.kill(master, signal.SIGKILL)
        await until_heard(up.stdout, b"m1 was killed by signal 9", b"m1 restarted")
        assert [node.metadata.name for node in (await client.list(NODE)).items] == ["n1"]
        assert children(up, "agent") == [agent]
        assert "no process, port or file is left" in await stopped_by(up, signal.SIGINT)
    assert not Path(f"/proc/{agent}").exists()
    assert list(temporary.iterdir()) == []
