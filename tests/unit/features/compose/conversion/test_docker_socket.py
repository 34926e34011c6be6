"""A mount of Docker's socket becomes a file in an emptyDir, and never a path of the node."""

import pytest

from orchestra.objects.pods.isolation import DOCKER_SOCKET
from tests.unit.features.compose.conversion.converting import run, service


@pytest.mark.parametrize(
    ("keys", "target", "read_only"),
    [
        ("volumes: ['/var/run/docker.sock:/var/run/docker.sock']", "/var/run/docker.sock", False),
        ("volumes: ['/run/docker.sock:/tmp/docker.sock:ro']", "/tmp/docker.sock", True),
        ("volumes: ['//var/run/docker.sock:/s']", "/s", False),
        ("volumes: ['/run/user/1000/docker.sock:/s']", "/s", False),
        ("volumes: ['/run/user/1000/podman/podman.sock:/s']", "/s", False),
        ("volumes: [{type: bind, source: ~/.docker/run/docker.sock, target: /s}]", "/s", False),
        ("use_api_socket: true", "/var/run/docker.sock", False),
        (
            "use_api_socket: true, volumes: ['/run/docker.sock:/var/run/docker.sock']",
            "/var/run/docker.sock",
            False,
        ),
        ("volumes: ['/var/run/:/var/run:ro']", "/var/run/docker.sock", True),
        ("volumes: ['/run/podman:/engine']", "/engine/podman.sock", False),
    ],
)
@pytest.mark.parametrize("local_nodes", [(), ("n1",)])
def test_every_spelling_gives_the_nodes_own_socket(keys, target, read_only, local_nodes):
    converted = run(service(f"restart: always, {keys}"), local_nodes=local_nodes)
    assert converted.mounts("app") == {target: "emptyDir"}
    (mount,) = converted.container("app").volumeMounts
    assert (mount.subPath, mount.readOnly) == ("docker.sock", read_only)
    assert converted.template("app").metadata.annotations[DOCKER_SOCKET] == mount.name
    assert converted.nodes("app") == ["n1", "n2", "n3"]
    assert list(converted.all("Deployment")) == ["app"]
    assert ("gives only Docker's socket" in converted.notes("warning")) == (
        ".sock" not in keys and "api" not in keys
    )


def test_other_files_below_run_stay_paths_of_the_node():
    converted = run(service("volumes: ['/run/dbus:/run/dbus:ro']"))
    assert converted.mounts("app") == {"/run/dbus": "host /run/dbus"}
    assert DOCKER_SOCKET not in converted.template("app").metadata.annotations


@pytest.mark.parametrize(
    ("image", "warning"),
    [
        ("containrrr/watchtower", "orchestra compose pull"),
        ("portainer/portainer-ce:2.21", "orchestra dashboard"),
        ("nginxproxy/nginx-proxy:1.6", "VIRTUAL_HOST"),
        ("jc21/nginx-proxy-manager", ""),
        ("traefik:runner", ""),
    ],
)
def test_only_a_program_that_needs_more_gets_a_warning(image, warning):
    converted = run(f"services:\n  app: {{image: '{image}', volumes: ['/var/run/docker.sock:/s']}}")
    assert warning in converted.notes("warning")
    assert bool(warning) == bool(converted.notes("warning"))
