"""An operator who types the manual's commands, follows the advice of `status`, and knows every row."""

import asyncio
import contextlib
import copy
import itertools
import re
import shutil

from orchestra.base.errors import OrchestraError
from orchestra.objects import volumes
from orchestra.objects.kinds import NODE, PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM, POD
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.volumes.copies import read_copies
from orchestra.objects.volumes.matching import CONFIRMING_PATCH, UNCONFIRMED
from orchestra.objects.workloads.replica_claims import anonymous_volume_of
from tests.integration.access.secure_master import typed
from tests.integration.clusters import PATIENT_COMMAND
from tests.integration.year.applications import REPLICATED_CLASS, applications
from tests.waiting import until

NODES = ("n1", "n2")


class Operator:
    def __init__(self, site, line):
        self.site = site
        self.line = line
        self.applications = applications()
        self.desk = site.project("desk", "", {"class.yaml": REPLICATED_CLASS, "password": "correct horse\n"})
        self._marks = itertools.count(1)

    def folder(self, application):
        """Writes an application's files, as a checkout from Git does."""
        files = application.files()
        return self.site.project(application.name, files.pop("compose.yaml", ""), files)

    async def deploy(self, application, code=0):
        return await self.folder(application).type(application.deploy_command, code=code)

    async def deploy_all(self):
        await self.desk.type("apply -f class.yaml")
        for application in self.applications:
            await self.deploy(application)

    async def enable_backups(self):
        # At midnight, a daily backup would save rows that `note_backup` does not know of.
        once_a_century = "--schedule='@every 876000h'"
        await self.desk.type(
            f"backup enable {self.line.where.words} --password-file=password {once_a_century}"
        )

    async def back_up(self):
        await self.desk.type("backup now")
        self.note_backup()

    def note_backup(self):
        for application in self.applications:
            application.saved = copy.deepcopy(application.rows)

    async def status(self):
        code, out, err = await typed(f"{PATIENT_COMMAND} status")
        return code, out + err

    async def running(self, application):
        """Returns the ready pods, by the number of the replica."""
        pods = (await self.site.client.list(POD, application.name)).items
        return {
            int(pod.metadata.name.removeprefix("db-")): pod
            for pod in pods
            if re.fullmatch(r"db-\d", pod.metadata.name)
            and is_ready(pod)
            and not pod.metadata.HasField("deletionTimestamp")
        }

    async def scaled_pods(self, application):
        """Like `running`, but waits for the wanted number."""
        return await until(lambda: self.running(application), lambda pods: len(pods) == application.replicas)

    async def shell(self, application, replica, script):
        code, out, err = await typed(f"exec -n {application.name} db-{replica} -- sh -c '{script}'")
        if code:
            raise OrchestraError(err)
        return out

    async def rows_in(self, application, replica):
        """Waits until a replica runs in the current version, and returns its rows."""
        script = "echo $VERSION; cat /data/rows"
        seen = await until(
            lambda: self.shell(application, replica, script),
            lambda text: text.split()[0] == str(application.version),
            what=f"{application.name}/db-{replica}",
            retry_on=OrchestraError,
        )
        return seen.split()[1:]

    async def check_and_write(self):
        """Checks that every database has exactly its rows, and adds one."""

        async def visit(application, replica):
            expected = application.rows.setdefault(replica, [])
            found = await self.rows_in(application, replica)
            assert found == expected, f"{application.name}/db-{replica} has {found}, and not {expected}"
            mark = f"row{next(self._marks)}"
            await self.shell(application, replica, f"echo {mark} >>/data/rows && sync /data/rows")
            expected.append(mark)

        await asyncio.gather(
            *(visit(each, replica) for each in self.applications for replica in range(each.replicas))
        )

    async def places(self, application):
        """Returns the node with the data of each replica, also of one that is scaled away."""
        client = self.site.client
        pods = await self.scaled_pods(application)
        found = {replica: pod.spec.nodeName for replica, pod in pods.items()}
        for claim in (await client.list(PERSISTENT_VOLUME_CLAIM, application.name)).items:
            if anonymous := anonymous_volume_of(claim):
                replica = anonymous.number - 1
            elif application.storage_class:
                replica = int(claim.metadata.name.removeprefix("rows-db-"))
            else:
                continue
            if claim.spec.volumeName:
                found[replica] = volumes.node_of(
                    await client.get(PERSISTENT_VOLUME, "", claim.spec.volumeName)
                )
        return found

    async def rows_in_replica(self, application):
        """Returns the rows in the last complete copy of a replicated volume."""
        for volume in (await self.site.client.list(PERSISTENT_VOLUME)).items:
            replica = read_copies(volume).replica
            if volume.spec.claimRef.namespace == application.name and replica:
                folder = self.disk(replica.node) / volumes.home_of(volume) / replica.folder
                return (folder / "rows").read_text().split()
        return None

    def disk(self, name):
        return self.site.cluster.data_dir / name

    async def switch_off(self, name):
        cluster = self.site.cluster
        member = (cluster.agents | cluster.masters)[name]
        cluster.kill_machine(member)
        await member.process.wait()

    async def switch_on(self, name):
        cluster = self.site.cluster
        await cluster.restart((cluster.agents | cluster.masters)[name])

    async def wait_for_nodes(self):
        await until(
            lambda: self.site.client.list(NODE),
            lambda nodes: {each.metadata.name for each in nodes.items if is_ready(each)} == set(NODES),
            retry_on=OrchestraError,
        )

    def wipe(self, name):
        shutil.rmtree(self.disk(name))

    async def reset(self, node):
        async with self.desk.start(f"agent --name {node} --data-dir {self.disk(node)} --reset") as process:
            said, _ = await process.communicate()
        assert process.returncode == 0, said

    async def advice_on(self, application):
        """Waits until `status` advises a restore. Returns its exit code, and each line's first command."""
        pattern = rf"`orchestra ((?:backup|volume) restore [^`]*-n {application.name}\b[^`]*)`"
        code, text = await until(self.status, lambda said: re.search(pattern, said[1]))
        print(text)
        return code, [found[1] for line in text.splitlines() if (found := re.search(pattern, line))]

    async def follow_advice(self, waiting):
        """Runs the restore that `status` advises first for each of these applications."""
        for application in waiting:
            code, commands = await self.advice_on(application)
            assert code != 0
            for replica in range(application.replicas):
                # The restore would hide a start on empty data. A replica that waits has no shell.
                with contextlib.suppress(OrchestraError):
                    assert await self.shell(application, replica, "cat /data/rows"), "it has started empty"
            for command in commands:
                await self.desk.type(command)

    async def confirm_kept_volumes(self):
        """Gives the volumes that a new cluster has found on its nodes to the claims of their names."""
        for volume in (await self.site.client.list(PERSISTENT_VOLUME)).items:
            if volume.spec.claimRef.uid == UNCONFIRMED:
                await self.desk.type(f"patch pv {volume.metadata.name} -p '{CONFIRMING_PATCH}'")
