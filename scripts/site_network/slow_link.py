"""A program that delays and drops packets, for kernels without netem. `SiteNetwork.slow_down` runs it.

It creates a TUN device, and gives each packet that is routed to the device back to the kernel later. Its
arguments are the device's name, the delay in milliseconds, the probability of loss, and a seed. It prints a
line once the device exists. It imports only the standard library, so that it starts quickly.
"""

import contextlib
import fcntl
import os
import random
import select
import struct
import sys
import time
from collections import deque

# Source: linux/if_tun.h.
_TUNSETIFF = 0x400454CA
_IFF_TUN = 0x0001
_IFF_NO_PI = 0x1000
# Like a router's buffer, the queue drops what does not fit.
_QUEUED_PACKETS_MAX = 20_000


def forward(device: int, delay_seconds: float, loss: float, seed: int) -> None:
    """Forwards the packets of a non-blocking TUN device until the process is killed."""
    chance = random.Random(seed)
    # Packets with the times at which they are due, oldest first.
    queue: deque[tuple[float, bytes]] = deque()
    while True:
        timeout = max(0, queue[0][0] - time.monotonic()) if queue else None
        select.select([device], [], [], timeout)
        with contextlib.suppress(BlockingIOError):
            for _ in range(64):
                packet = os.read(device, 65536)
                if chance.random() >= loss and len(queue) < _QUEUED_PACKETS_MAX:
                    queue.append((time.monotonic() + delay_seconds, packet))
        while queue and queue[0][0] <= time.monotonic():
            os.write(device, queue.popleft()[1])


def main() -> None:
    """Creates the device, and forwards its packets."""
    name, delay_ms, loss, seed = sys.argv[1:]
    device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(device, _TUNSETIFF, struct.pack("16sH22x", name.encode(), _IFF_TUN | _IFF_NO_PI))
    print("ready", flush=True)
    forward(device, float(delay_ms) / 1000, float(loss), int(seed))


if __name__ == "__main__":
    main()
