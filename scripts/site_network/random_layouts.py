"""Draws networks of two or three sites from a seed, and says which of their machines have to connect."""

import random
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from orchestra.objects.network.sites import MESH_PORT
from scripts.site_network.layout import CloudVm, Lan, PublicMachine, Site, machines_of

# They are few, so that two sites often have the same range.
_SUBNETS = ("192.168.1.0/24", "192.168.2.0/24", "10.0.0.0/24")


@dataclass(frozen=True)
class RandomLayout:
    """Sites with the names "a", "b" and "c". The machines of the LAN "a" are "a1" to "a3"."""

    sites: Sequence[Site]
    # The public UDP port that its router forwards to a machine's WireGuard, by the machine's name.
    forwarded: Mapping[str, int]
    # The sites whose links drop all UDP.
    blocked: frozenset[str]
    # The machine of the master. If it is behind a router, that forwards the API's port.
    master: str
    encrypts_all: bool
    is_dual_stack: bool

    @property
    def machines(self) -> list[str]:
        return [machine for site in self.sites for machine in machines_of(site)]

    def site_of(self, machine: str) -> Site:
        return next(site for site in self.sites if machine in machines_of(site))

    def must_connect(self, one: str, other: str) -> bool:
        """Whether the manual promises a path. Without a reachable machine, it depends on hole punching."""
        ends = {self.site_of(one).name, self.site_of(other).name}
        if len(ends) == 1:
            return True
        reachable = {site.name for site in self.sites if not isinstance(site, Lan)}
        reachable |= {self.site_of(machine).name for machine in self.forwarded}
        return bool(reachable - self.blocked) and not ends & self.blocked


def random_layout(seed: int) -> RandomLayout:
    """Returns the same layout for the same seed."""
    rng = random.Random(seed)
    sites = [_random_site(name, rng) for name in "abc"[: rng.randint(2, 3)]]
    forwarded = {}
    for site in sites:
        if isinstance(site, Lan):
            ports = rng.choice([(), (), (), (MESH_PORT,), (MESH_PORT,), (4000,), (MESH_PORT, 4000)])
            forwarded |= dict(zip(rng.sample(site.machines, len(site.machines)), ports, strict=False))
    return RandomLayout(
        sites,
        forwarded,
        blocked=frozenset(site.name for site in sites if rng.random() < 0.07),
        master=rng.choice(machines_of(sites[0])),
        encrypts_all=rng.random() < 0.25,
        is_dual_stack=rng.random() < 0.3,
    )


def _random_site(name: str, rng: random.Random) -> Site:
    kind = rng.random()
    if kind < 0.1:
        return PublicMachine(name)
    if kind < 0.2:
        return CloudVm(name)
    machines = [f"{name}{number}" for number in range(1, rng.randint(1, 3) + 1)]
    # The agents beside a master reach it at its public address.
    hairpin = name == "a" or rng.random() < 0.5
    return Lan(name, machines, rng.choice(_SUBNETS), symmetric=rng.random() < 0.4, hairpin=hairpin)
