"""Reloads the file of `--authentication-config` when it changes, as kube-apiserver does.

If the new content is invalid, the previous one stays in effect.
"""

import asyncio
from dataclasses import replace
from pathlib import Path
from typing import Final

from orchestra.base.errors import UsageError
from orchestra.base.live_settings import LiveSettings
from orchestra.base.log import get_logger
from orchestra.master.settings import MasterSettings
from orchestra.security.access.oidc.configuration import read_file, with_file_content

log = get_logger("config")

# Unlike inotify, polling also notices a replaced symbolic link or folder, and works on any file system.
_POLL_SECONDS: Final = 1.0


async def follow_authentication_file(path: Path, live: LiveSettings[MasterSettings]) -> None:
    """Applies each valid change of the file. It runs until it is cancelled."""
    last_content = None
    last_problem = ""
    while True:
        await asyncio.sleep(_POLL_SECONDS)
        try:
            content = await asyncio.to_thread(read_file, path)
            if content != last_content:
                last_content = content
                await _apply(content, live)
                last_problem = ""
        except UsageError as error:
            if str(error) != last_problem:
                last_problem = str(error)
                log.error("--authentication-config is wrong: keeping its last settings", file=path, why=error)


async def _apply(content: bytes, live: LiveSettings[MasterSettings]) -> None:
    before = live.value.authentication
    assert before is not None
    after = await asyncio.to_thread(with_file_content, before, content)
    if after.anonymous != before.anonymous:
        raise UsageError("anonymous: Forbidden: changed from initial configuration file")
    if after != before:
        live.set(replace(live.value, authentication=after))
        log.info("reloaded", file=after.path, issuers=len(after.providers))
