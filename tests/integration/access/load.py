"""A program that uses a cluster without pause, until its input ends: load.py SERVER [URL...].

It prints a line when it has begun, and at the end the number of rounds and each failure.
"""

import asyncio
import select
import sys
import urllib.request

from orchestra.base.errors import ApiError
from orchestra.client import Client
from orchestra.pb import core, meta


def ask(url):
    with urllib.request.urlopen(url, timeout=60) as answer:
        answer.read()


async def main(server, *urls):
    rounds, failures = 0, []
    async with Client(server, deadline_seconds=60, retry_seconds=60) as client:
        while not select.select([sys.stdin], [], [], 0.03)[0]:
            value = b"correct-horse-%d" % rounds
            try:
                await client.apply(core.Secret(metadata=meta.ObjectMeta(name="load"), data={"k": value}))
                assert (await client.get("secret", "default", "load")).data["k"] == value
                for url in urls:
                    ask(url)
            except (ApiError, OSError) as error:
                failures.append(repr(error))
            if not rounds:
                print("begun", flush=True)
            rounds += 1
    print(rounds, *failures, sep="\n")


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
