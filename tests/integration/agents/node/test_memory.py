"""Releasing memory."""

import subprocess
import sys
from pathlib import Path

from scripts.installer.programs import ROOT

# Prints the times of the trims, and then the flags of the heap's mapping.
_TRIMS = """
import asyncio, gc, re
from orchestra_agent.node.memory import MemoryTrimmer
from tests import virtual_loop

async def main():
    loop = asyncio.get_running_loop()
    gc.disable()
    gc.callbacks.append(lambda phase, info: phase == "start" and print(round(loop.time()), end=" "))
    trimmer = MemoryTrimmer()
    for second in range(200):
        trimmer.schedule()
        if second == 175:
            import colorsys
        await asyncio.sleep(1)
    await asyncio.sleep(1000)
    gc.callbacks.clear()

virtual_loop.run(main)
print(re.search(r"(?s)\\[heap\\].*?VmFlags:(.*?)\\n", open("/proc/self/smaps").read())[1], end="")
"""


def test_trims_get_rarer_until_a_module_loads_and_keep_huge_pages_away() -> None:
    words = subprocess.check_output([sys.executable, "-c", _TRIMS], text=True, cwd=ROOT).split()
    assert [int(word) for word in words if word.isdigit()] == [10, 20, 40, 80, 160, 180, 190, 210]
    # The flag "nh" is set by MADV_NOHUGEPAGE, which only a kernel with transparent huge pages accepts.
    assert ("nh" in words) == Path("/sys/kernel/mm/transparent_hugepage").exists()
