"""grpc takes long to import, and memory: only its own engine loads it."""

import subprocess
import sys
from pathlib import Path

import orchestra
import orchestra_agent
from orchestra.aio.rpc.engine import ENGINE_VARIABLE, HTTP2

EVERYTHING = """
import asyncio, importlib, sys
for name in sys.argv[1:]:
    importlib.import_module(name)

from orchestra.aio.rpc.server import RpcServer
from orchestra.client import Client

async def main():
    server = RpcServer()
    port = await server.start("127.0.0.1:0")
    async with Client(f"127.0.0.1:{port}") as client:
        try:
            await client.version()
        except Exception as error:
            print(type(error).__name__)
    await server.stop(0)

asyncio.run(main())
print("grpc" in sys.modules)
"""


def modules(package: Path) -> list[str]:
    """The modules of a package, but for those that are there for grpc."""
    paths = [path.relative_to(package.parent).with_suffix("") for path in package.rglob("*.py")]
    return [
        ".".join(path.parts)
        for path in sorted(paths)
        if path.name != "__main__" and not path.name.endswith("_pb2_grpc") and "grpcio" not in path.parts
    ]


def test_without_grpcio_nothing_imports_grpc() -> None:
    names = [name for package in (orchestra, orchestra_agent) for name in modules(Path(package.__path__[0]))]
    assert len(names) > 400
    done = subprocess.run(
        [sys.executable, "-c", EVERYTHING, *names],
        env={ENGINE_VARIABLE: HTTP2},
        capture_output=True,
        text=True,
        check=True,
    )
    assert done.stdout.split() == ["NotSupported", "False"]
