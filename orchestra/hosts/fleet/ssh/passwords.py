"""The sudo passwords of a fleet. They stay in memory."""

import asyncio
from collections.abc import Callable

from orchestra.aio.waiting import in_daemon_thread
from orchestra.base.errors import OrchestraError


class Passwords:
    """Asks the user for sudo passwords, one question at a time, and reuses the answers across hosts.

    `ask` returns the answer to a prompt, and may block.
    """

    def __init__(self, ask: Callable[[str], str]) -> None:
        self._ask = ask
        self._turn = asyncio.Lock()
        self._common: str | None = None
        self._first: str | None = None
        self._is_proven = False

    async def next_for(self, host: str, refused: list[str]) -> str:
        """Returns the next password to try on a host that has refused the ones in `refused`."""
        async with self._turn:
            # The first answer may be right for all but the host that was quickest to refuse it.
            for known in (self._common, self._first):
                if known is not None and known not in refused:
                    return known
            answer = await self._answer(
                f"{host} refuses that password. Its sudo password: " if refused else "Password for sudo: "
            )
            if self._first is None:
                self._first = answer
            # As long as no host has accepted a password, the last one may be mistyped, so all hosts try this
            # one.
            if not self._is_proven:
                self._common = answer
            return answer

    def accepted(self, password: str) -> None:
        """Records that a host has accepted a password.

        The password that hosts try first is the user's first answer if any host accepts it, and otherwise the
        first one that works.
        """
        if not self._is_proven or password == self._first:
            self._common = password
            self._is_proven = True

    async def _answer(self, prompt: str) -> str:
        try:
            answer = (await in_daemon_thread(lambda: self._ask(prompt))).rstrip("\r\n")
        except EOFError:
            raise OrchestraError("sudo needs a password, and none was typed") from None
        if "\n" in answer or "\r" in answer:
            raise OrchestraError("a sudo password cannot have a line break in it")
        return answer
