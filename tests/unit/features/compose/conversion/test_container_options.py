"""The keys for CPUs, swap and names, and the owners of secrets, where Docker's test machine cannot show them.

tests/integration/features/compose/beside_docker compares the usual cases with Docker.
"""

import pytest

from orchestra.objects.pods.isolation import (
    USER_LABEL,
)
from orchestra.pb import core
from tests.unit.features.compose.conversion.converting import HOME, MemoryFiles, node, run, service

NEW_KEYS = "cpu_shares: 512, cpuset: '0', mem_limit: 1g, memswap_limit: 3g, uts: host"
SECRET = service("secrets: [key]", "secrets: {key: {file: key}}")


def node_with(**labels):
    made = node("n1")
    made.metadata.labels.update(labels)
    return made


class LinuxFiles(MemoryFiles):
    """A project whose file `key` belongs to 1000:100."""

    def __init__(self, mode):
        super().__init__({f"{HOME}/shop/key": (b"secret", mode)})

    def stat(self, path):
        return super().stat(path)._replace(owner=(1000, 100))


def convert_secret(text=SECRET, *, mode=0o600, **facts):
    """Converts on Linux, and returns the result with the secret's mode and its options."""
    converted = run(text, disk=LinuxFiles(mode), **facts)
    [volume] = converted.template("app").spec.volumes
    return converted, volume.volumeSource.secret.items[0].mode, converted.options("app").get("files")


def test_resource_keys_become_options():
    expected = {"cpuShares": 512, "cpuset": "0", "swapLimit": 2 << 30, "hostUts": True}
    assert run(service(NEW_KEYS)).options("app") == expected


def test_pod_security_allows_neither_a_weight_nor_swap():
    namespace = core.Namespace()
    namespace.metadata.name = "shop"
    namespace.metadata.labels["pod-security.kubernetes.io/enforce"] = "baseline"
    converted = run(service("cpu_shares: 4096, mem_limit: 1g, memswap_limit: -1"), after=[namespace])
    assert converted.options("app") == {}
    assert converted.notes("warning").count("enforces Pod Security") == 2


@pytest.mark.parametrize(
    ("keys", "level", "message"),
    [
        ("mem_limit: 1g, memswap_limit: 512m", "error", "memswap_limit: includes the memory"),
        ("memswap_limit: 1g", "warning", "it needs `mem_limit`"),
        ("cpuset: first", "error", "cpuset: must be a list of CPUs"),
        ("uts: host, domainname: example.org", "warning", "domainname: is not applied"),
        ("post_start: [{command: a, user: root}, {command: b}]", "error", "the same user"),
        ("pre_stop: [{command: a, user: 'a b'}]", "error", "user: must be USER or USER:GROUP"),
        ("network_mode: host, sysctls: {net.ipv4.ip_forward: 1}", "warning", "would change the whole node"),
        ("ipc: host, sysctls: {kernel.shmmax: 1}", "warning", "with `ipc: host`"),
        ("mem_limit: 10m, mem_reservation: 20m", "error", "mem_reservation: reserves more memory"),
        ("volumes: [/a], configs: [{source: c, target: /a}]", "warning", "something else is mounted at /a"),
        ("configs: [{source: c, target: /}]", "error", "needs a `target` other than /"),
        ("user: '7', configs: [{source: c, mode: 0400}]", "warning", "the user 7 cannot read it"),
        ("mem_swappiness: 101", "error", "between 0 and 100"),
        ("dns: [nas]", "error", 'dns: "nas" is not an IP address'),
        ("dns_search: [a b], dns_opt: [''], security_opt: [apparmor=]", "warning", '"a b" is left out'),
    ],
)
def test_values_that_cannot_be_applied(keys, level, message):
    converted = run(service(keys, "configs: {c: {content: text}}"), may_fail=level == "error")
    assert message in converted.notes(level)


def test_swappiness_needs_cgroup_v1():
    converted = run(service("mem_swappiness: 10"), nodes=[node_with(**{"orchestra.dev/cgroups": "v2"})])
    assert "cgroup v2 has no such setting" in converted.notes("warning")


def test_a_secret_keeps_the_owner_and_the_mode_of_its_file():
    _, mode, files = convert_secret()
    assert (mode, files) == (0o600, [{"target": "/run/secrets/key", "uid": 1000, "gid": 100}])


def test_the_files_of_a_rootless_nodes_user_belong_to_root():
    _, mode, files = convert_secret(nodes=[node_with(**{USER_LABEL: "1000"}), node("n2")], local_nodes=["n1"])
    assert (mode, files) == (0o600, None)


def test_a_secret_that_was_deployed_readable_stays_so():
    # This computer does not tell its files' owners.
    deployed = run(SECRET, disk=MemoryFiles({f"{HOME}/shop/key": (b"secret", 0o600)}))
    for _ in range(2):
        deployed, mode, files = convert_secret(after=deployed)
        assert (mode, files) == (0o444, None)
        assert "stays readable by every user" in deployed.notes("info")
    as_its_owner = service("secrets: [key], user: '1000'", "secrets: {key: {file: key}}")
    assert convert_secret(as_its_owner, after=deployed)[1] == 0o600


def test_a_file_that_its_owner_has_made_private_becomes_private():
    deployed, _, _ = convert_secret(mode=0o444)
    assert convert_secret(mode=0o400, after=deployed)[1] == 0o400


def test_an_owner_must_be_a_number():
    text = service("configs: [{source: c, uid: app}]", "configs: {c: {content: text}}")
    assert "uid: must be a number" in run(text, may_fail=True).notes("error")
