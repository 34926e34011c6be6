"""Creates a new cluster's administrator and its nodes' join string, and prints them as a line of JSON.

It runs on the first master's machine, where the master trusts it without credentials. Its argument is that
master's address.
"""

import asyncio
import json
import sys
from typing import Final

from orchestra.base.addresses import host_and_port
from orchestra.base.errors import DeadlineExceeded, Unavailable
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
                # Unlike a user, a join token may be created twice. It needs the masters to have a leader.
                join = await client.create_join_token(ttl_seconds=0)
                break
            except (Unavailable, DeadlineExceeded):
                await asyncio.sleep(_POLL_SECONDS)
        user = await client.create_user(USER, ["system:masters"])
    secrets = {
        "authorities": user.certificate.authorities.decode(),
        "token": user.token,
        "join_string": join.join_string,
    }
    print(json.dumps(secrets))


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
