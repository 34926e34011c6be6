"""Runs the system's programs for mirrored volumes, such as drbdsetup, losetup and mkfs.ext4."""

import asyncio
import os

from orchestra_agent.volumes.failures import VolumeFailure


async def run(*command: str) -> str:
    """Returns a program's output. Raises: VolumeFailure.

    There is no timeout. These programs wait only for the kernel, which does not let them be killed meanwhile,
    and the caller must not begin another action while one of them may still take effect.
    """
    try:
        process = await asyncio.create_subprocess_exec(
            *command,
            env={"PATH": f"{os.environ.get('PATH', os.defpath)}:/usr/sbin:/sbin", "LC_ALL": "C"},
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
        )
    except FileNotFoundError:
        raise VolumeFailure(f"this node has no program {command[0]}") from None
    output, errors = await process.communicate()
    if process.returncode:
        message = " ".join((errors or output).decode(errors="replace").split())
        raise VolumeFailure(f"{command[0]} has failed: {message or f'exit code {process.returncode}'}")
    return output.decode(errors="replace")
