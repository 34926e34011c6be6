"""An event loop in a thread, which keeps a test cluster running while the test blocks or changes loops."""

import asyncio
import threading
from collections.abc import Coroutine
from concurrent.futures import Future
from typing import TypeVar

from orchestra.base.errors import OrchestraError

T = TypeVar("T")


class LoopThread:
    """Runs coroutines for other threads. `close` cancels the tasks that are left."""

    def __init__(self) -> None:
        started: Future[tuple[asyncio.AbstractEventLoop, asyncio.Event]] = Future()

        async def serve() -> None:
            stop = asyncio.Event()
            started.set_result((asyncio.get_running_loop(), stop))
            await stop.wait()

        self._thread = threading.Thread(target=asyncio.run, args=(serve(),), name="orchestra", daemon=True)
        self._thread.start()
        self._loop, self._stop = started.result()

    def block_on(self, work: Coroutine[object, object, T]) -> T:
        """Returns the coroutine's result. An interruption, such as Ctrl-C, cancels it."""
        __tracebackhide__ = True
        future = asyncio.run_coroutine_threadsafe(work, self._loop)
        try:
            return future.result()
        except OrchestraError as error:
            # Its message says all, and pytest would print the source of a dozen frames above it.
            raise error.with_traceback(None) from None
        finally:
            future.cancel()

    async def wait_for(self, work: Coroutine[object, object, T]) -> T:
        """Like `block_on`, for a coroutine on another loop."""
        __tracebackhide__ = True
        try:
            return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(work, self._loop))
        except OrchestraError as error:
            raise error.with_traceback(None) from None

    def close(self) -> None:
        self._loop.call_soon_threadsafe(self._stop.set)
        self._thread.join()
