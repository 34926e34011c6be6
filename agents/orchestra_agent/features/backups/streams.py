"""Serves the `CopyCommand`s for which backups need more than a copier on a local PersistentVolume."""

from collections.abc import Callable

from orchestra.objects.volumes.copies import RECOVERY_FOLDER
from orchestra.pb.copies_v1_pb2 import CopyCommand
from orchestra_agent.features.backups.unfinished_restores import recorded
from orchestra_agent.features.volume_copies import streams
from orchestra_agent.pods.context import WorkerContext
from orchestra_agent.pods.worker import PodWorker
from orchestra_agent.server.streams.call import StreamCall


async def serve(
    call: StreamCall, command: CopyCommand, context: WorkerContext, worker_of: Callable[[str], PodWorker]
) -> bool:
    """Runs the command and returns True, if it is one of those. Raises: OrchestraError."""
    if command.HasField("host_folder") or command.files:
        from orchestra_agent.features.backups import folder_copies

        run = folder_copies.run_command if command.HasField("host_folder") else folder_copies.create_files
        await run(call, command, context)
    elif command.HasField("mount"):
        from orchestra_agent.features.backups import mount_copies

        await mount_copies.run_command(call, command, worker_of(command.mount.pod_uid))
    elif command.verb == CopyCommand.RECOVER:
        data_dir = context.settings.data_dir
        await streams.run_command(
            call, command, context, around_copier=lambda home: recorded(data_dir, home / RECOVERY_FOLDER)
        )
    else:
        return False
    return True
