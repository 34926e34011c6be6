"""The released versions: the data that each has left, and its code for tests that run it.

A release's folder in tests/testdata/released has these files, except those of later features:

- masters.tar.gz, agent.tar.gz: the data directories of three masters and of an agent.
- spawner.json: the state that a spawner hands to the next version.
- backup.snapshot, backup.snapshot.keys: what `snapshot save` wrote. The keys belong to no real cluster.
- restic.tar.gz: a scheduled backup with its restic repositories, and their password.
- many.yaml, notes/: the manifests and the Compose project that were applied.
- objects.yaml, history.txt, volume.txt: what `get` and `rollout history` printed, and what a pod wrote.
- user.yaml, kubeconfig*, vpn.conf: a user's context, kubeconfigs and VPN configuration.
- ingress-roots.pem, provider-authority.pem: the CAs of the Ingresses and of the OpenID Connect provider.
- api.binpb: the protobuf descriptors.
- flags.txt: the commands and flags that it offered. Only the last release keeps this file.
"""

from pathlib import Path

from scripts.harness.released_code import code_of
from scripts.installer.programs import ROOT

RELEASED = ROOT / "tests" / "testdata" / "released"
# The commit of each release, oldest first.
COMMITS = {
    "0.3.0": "cc5876a1",
    "0.4.0": "59b1a1ee",
    "0.5.0": "559652d3",
    "0.6.0": "66dc0d2b",
    "0.7.0": "57cbffd4",
}
VERSIONS = list(COMMITS)
# The only release that may run beside this checkout in one cluster.
LAST_RELEASE = VERSIONS[-1]


def is_at_least(version: str, oldest: str) -> bool:
    """Whether a release is `oldest` or a later one."""
    return VERSIONS.index(version) >= VERSIONS.index(oldest)


def old_code(version: str = LAST_RELEASE) -> Path:
    """Returns a folder with a release's source, ready to run in this virtual environment."""
    return code_of(COMMITS[version])
