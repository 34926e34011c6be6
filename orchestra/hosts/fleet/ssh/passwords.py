"""Asks the user for sudo passwords during an `orchestra fleet` command, and reuses them across hosts.

Most hosts usually share one password, so the user should have to type it only once, even if some hosts differ
or the first attempt has a typo. Passwords are kept only in memory.
"""

import asyncio
from collections.abc import Callable

from orchestra.aio.waiting import in_daemon_thread
from orchestra.base.errors import OrchestraError


class SudoPasswords:
    """Asks one question at a time. `ask` returns the answer to a prompt, and may block."""

    def __init__(self, ask: Callable[[str], str]) -> None:
        self._ask = ask
        self._lock = asyncio.Lock()
        # The password that each host tries first. Until a host accepts one, this is the latest answer.
        self._common: str | None = None
        # The user's first answer, which is the most likely one to suit most hosts.
        self._first: str | None = None
        # Whether any host has accepted a password.
        self._is_any_accepted = False

    async def next_for(self, host: str, refused: list[str]) -> str:
        """Returns the next password to try on a host that has refused the ones in `refused`.

        It tries `_common`, then `_first`, and only then asks the user.
        """
        async with self._lock:
            # Try `_first` even if another host has refused it: that host may be the only one that differs.
            for known in (self._common, self._first):
                if known is not None and known not in refused:
                    return known
            answer = await self._prompt_user(
                f"{host} refuses that password. Its sudo password: " if refused else "Password for sudo: "
            )
            if self._first is None:
                self._first = answer
            # While no host has accepted a password, the earlier answers may have been mistyped. So the other
            # hosts try this answer too.
            if not self._is_any_accepted:
                self._common = answer
            return answer

    def record_accepted(self, password: str) -> None:
        """Records that a host has accepted a password.

        It becomes `_common` if it is the first password to be accepted, or if it is `_first`.
        """
        if not self._is_any_accepted or password == self._first:
            self._common = password
            self._is_any_accepted = True

    async def _prompt_user(self, prompt: str) -> str:
        try:
            answer = (await in_daemon_thread(lambda: self._ask(prompt))).rstrip("\r\n")
        except EOFError:
            raise OrchestraError("sudo needs a password, and none was typed") from None
        if "\n" in answer or "\r" in answer:
            raise OrchestraError("a sudo password cannot have a line break in it")
        return answer
