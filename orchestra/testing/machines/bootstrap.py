"""Creates a new cluster's administrator and its join strings, and prints them as a line of JSON.

It runs on the first master's machine, where the master trusts it without credentials. Its argument is that
master's address.
"""

import asyncio
import json
import sys
from typing import Final

from orchestra.base.addresses import host_and_port
from orchestra.base.errors import Unavailable
from orchestra.client import Client, Credentials

USER: Final = "test"
_POLL_SECONDS: Final = 0.01


async def main(master: str) -> None:
    # The client's own back-off would add up to a second to every start.
    while True:
        try:
            _, writer = await asyncio.open_connection(*host_and_port(master))
        except OSError:
            await asyncio.sleep(_POLL_SECONDS)
        else:
            writer.close()
            break
    async with Client(master, credentials=Credentials()) as client:
        while True:
            try:
                await client.whoami()
                await client.status()
                break
            except Unavailable:
                await asyncio.sleep(_POLL_SECONDS)
        user, for_nodes, for_masters = await asyncio.gather(
            client.create_user(USER, ["system:masters"]),
            client.create_join_token(ttl_seconds=0),
            client.create_join_token(master=True, ttl_seconds=0),
        )
    secrets = {
        "authorities": user.certificate.authorities.decode(),
        "token": user.token,
        "node_join": for_nodes.join_string,
        "master_join": for_masters.join_string,
    }
    print(json.dumps(secrets))


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
