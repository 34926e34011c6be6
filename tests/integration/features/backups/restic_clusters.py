"""Clusters of real processes whose volumes are backed up with restic, and restic as a user runs it."""

import asyncio
import os
import shutil
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

from orchestra.client import Credentials
from orchestra.features.backups.control.destinations import open_destination
from orchestra.features.backups.control.job import BackupJob, ResticJob, run_in_child
from orchestra.features.backups.control.plan import Backup
from orchestra.features.backups.restic import locating
from orchestra.objects import volumes
from orchestra.objects.kinds import PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM
from orchestra.pb.ledger_v1_pb2 import Ledger
from tests.integration.access.secure_master import typed
from tests.integration.clusters import PATIENT_COMMAND, cluster_of

SERIES = "a" * 12
PASSWORD = "correct horse battery staple"
# 2026-03-01T02:30:00Z, and the same time on the next days.
DAYS = [1772332200 + day * 86400 for day in range(4)]


def remove_restic(monkeypatch, tmp_path):
    """Makes this process find no restic but in `tmp_path`, and fail to get one."""
    monkeypatch.setattr(locating, "OWN_FOLDERS", ())
    monkeypatch.setattr(locating, "SYSTEM_FOLDERS", ())
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setenv("ORCHESTRA_CONDA_CHANNEL", "file:///nowhere")
    monkeypatch.setenv("ORCHESTRA_DEBIAN_MIRROR", "file:///nowhere")
    # A child process would take the checkout's package, but cannot create this cache.
    (tmp_path / "no-cache").touch()
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "no-cache"))


class Backups:
    """A destination with a password. `words` are the arguments with which a command opens it."""

    def __init__(self, where, tmp_path):
        self.where = where
        self.folder = tmp_path
        self.ledger = Ledger()
        self.password_file = tmp_path / "password"
        self.password_file.write_text(PASSWORD + "\n")
        self.words = f"{where.words} --password-file={self.password_file}"

    async def take(self, site, taken, keep=7, **fields):
        """Runs a master's backup process for a chosen time, which no schedule could do."""
        scratch = self.folder / "scratch"
        shutil.rmtree(scratch, ignore_errors=True)
        scratch.mkdir()
        await site.type(f"snapshot save {scratch}/backup --no-keys")
        restic = ResticJob(str(self.password_file), self.folder / "cache", True, site.server, Credentials())
        key_file = next(site.cluster.data_dir.glob("*/master.keys"))
        job = BackupJob(
            scratch / "backup", Backup(taken, SERIES), taken, self.where.location, keep, key_file, restic
        )
        outcome = await run_in_child(replace(job, ledger=self.ledger, **fields))
        self.ledger = outcome.ledger
        return outcome

    async def files(self):
        """Returns the size of each file in the restic repositories of `take`."""
        async with open_destination(self.where.location) as destination:
            return await destination.sizes_below(f"orchestra-{SERIES}-restic")

    async def restic(self, repository, *arguments):
        """Runs restic without Orchestra, as the manual describes it, and returns its output."""
        location = self.where.location
        environment = {"PATH": os.environ["PATH"]}
        flags = ["--no-cache", f"--password-file={self.password_file}"]
        if isinstance(location, Path):
            top = str(location)
        else:
            top = f"s3:{location.endpoint}/{location.bucket}/{location.prefix}".removesuffix("/")
            lines = (await asyncio.to_thread(Path(location.credentials_file).read_text)).split()
            environment.update(line.split("=") for line in lines)
            flags += [f"--cacert={location.ca_file}", "--option=s3.region=us-east-1"]
        process = await asyncio.create_subprocess_exec(
            *("restic", f"--repo={top}/orchestra-{SERIES}-restic/{repository}", *flags, *map(str, arguments)),
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
            env=environment,
        )
        out, err = await process.communicate()
        assert process.returncode == 0, err
        return out.decode()


class Site:
    """A running cluster."""

    def __init__(self, cluster, client):
        self.cluster = cluster
        self.client = client
        self.server = cluster.server

    async def type(self, line, code=0):
        found, out, err = await typed(f"--server {self.server} {PATIENT_COMMAND} {line}")
        assert found == code, out + err
        return out + err

    async def data(self, namespace, claim):
        """Returns the folder with a claim's files."""
        name = (await self.client.get(PERSISTENT_VOLUME_CLAIM, namespace, claim)).spec.volumeName
        volume = await self.client.get(PERSISTENT_VOLUME, "", name)
        return self.cluster.data_dir / volumes.node_of(volume) / volumes.data_path(volume)


@asynccontextmanager
async def site_of(agents=1, **options):
    async with cluster_of(agents, **options) as (cluster, client):
        yield Site(cluster, client)
