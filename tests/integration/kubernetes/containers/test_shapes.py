"""Images in the shapes of public ones run unchanged, with the manifests that people write for them.

`shapes.py` makes the images. With ORCHESTRA_TEST_PEER=1 the same tests run on real Kubernetes, which shows that they
ask for nothing but what containerd does.
"""

import contextlib
import os
from functools import cache

import pytest
import pytest_asyncio

from orchestra_agent.network.kernel import netns
from tests.images import busybox, registry
from tests.integration.clusters import cluster_of
from tests.integration.kubernetes.containers.pods import new_namespace
from tests.integration.kubernetes.containers.shapes import shape
from tests.integration.kubernetes.kubectl import Kubectl
from tests.integration.kubernetes.real_kubernetes import PAUSE, real_kubernetes, require_kubernetes
from tests.needs import needs_pod_network
from tests.waiting import DEADLINE_SECONDS, until

pytestmark = [needs_pod_network, pytest.mark.asyncio(loop_scope="module")]

PRIVILEGED = {"privileged": True}
FETCH = ("wget", "-qO-", "http://127.0.0.1/page")


@pytest.fixture(scope="module")
def images(tmp_path_factory):
    with netns.entered(None), registry(tmp_path_factory.mktemp("registry")) as served:
        yield served


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def pods(images, tmp_path_factory):
    folder = tmp_path_factory.mktemp("cluster")
    async with contextlib.AsyncExitStack() as stack:
        if os.environ.get("ORCHESTRA_TEST_PEER"):
            require_kubernetes()
            images.push(PAUSE, [busybox()], {"Cmd": ["sleep", "1d"]})
            admin = await stack.enter_async_context(real_kubernetes(folder, images.address))
        else:
            ours = cluster_of(1, keep=False, agent_flags=[f"--registries={images.mirrors}"])
            cluster, client = await stack.enter_async_context(ours)
            admin = await Kubectl.of_new_user(client, cluster.server, folder)
        yield await stack.enter_async_context(new_namespace("shapes", admin.url, admin.tls, admin.token))


@pytest.fixture(scope="module")
def start(images, pods):
    """Starts a pod with one container. Its grace period outlasts every wait, so that no test passes by SIGKILL."""
    push = cache(lambda image: images.push(f"library/{image}:1", *shape(image)))

    async def start(name: str, image: str = "", pod: dict | None = None, **container) -> None:
        push(image or name)
        spec = {"containers": [{"name": "main", "image": f"{image or name}:1", **container}], **(pod or {})}
        await pods.create(name, spec | {"terminationGracePeriodSeconds": 2 * DEADLINE_SECONDS})
        await pods.started(name)

    return start


async def test_s6_is_pid_1_and_stops_its_services_in_order(start, pods):
    await start("s6")
    for service in ("web", "database"):
        await pods.log("s6", having=f"{service} runs as app")
    assert await pods.stop("s6") == 0
    last = (await pods.log("s6", having="all have stopped")).splitlines()[2:]
    assert last == ["web has stopped", "database has stopped", "all have stopped"]


async def test_tini_reaps_orphans_and_passes_the_stop_signal_on(start, pods):
    await start("tini")
    assert await pods.log("tini", having="reaped") == "the orphan belongs to tini\nit is reaped\n"
    assert await pods.stop("tini") == 7


async def test_systemd_runs_a_unit_and_halts_at_its_stop_signal(start, pods):
    await start("systemd", tty=True, securityContext=PRIVILEGED)
    await pods.log("systemd", having="Multi-User System")
    journal = ("journalctl", "--unit=app", "--output=cat")
    await until(lambda: pods.execute("systemd", *journal), lambda said: "the unit runs as app" in said)
    assert await pods.execute("systemd", "systemctl", "is-system-running", "--wait") == "running\n"
    assert await pods.execute("systemd", "systemctl", "restart", "app") == ""
    assert await pods.execute("systemd", "systemctl", "is-active", "app") == "active\n"
    # The kernel reports the halt of a PID namespace as SIGINT. Source: reboot(2).
    assert await pods.stop("systemd") in (0, 130)
    assert (await pods.log("systemd", having="System Shutdown")).count("the unit stops") == 2


async def test_a_job_of_cron_logs_through_pid_1(start, pods):
    await start("cron")
    assert await pods.log("cron", having="\n") == "the job has run\n"


async def test_sudo_works_also_in_a_terminal(start, pods):
    await start("sudo")
    assert await pods.log("sudo", having="done") == "root\ndone\n"
    assert await pods.execute("sudo", "sudo", "id", "-un", tty=True) == "root\r\n"


async def test_sudo_fails_where_the_manifest_forbids_it(start, pods):
    await start("no-sudo", "sudo", securityContext={"allowPrivilegeEscalation": False})
    assert await pods.ended("no-sudo") == 1
    await pods.log("no-sudo", having='The "no new privileges" flag is set')


async def test_a_file_capability_lets_a_user_bind_a_low_port(start, pods):
    low_ports = {"name": "net.ipv4.ip_unprivileged_port_start", "value": "1024"}
    pod = {"securityContext": {"runAsUser": 911, "sysctls": [low_ports]}}
    await start("incapable", "apache", pod)
    await start("capable", "apache", pod, args=["capable-apache2", "-DFOREGROUND"])
    await pods.log("incapable", having="Permission denied: AH00072: make_sock: could not bind")
    await pods.log("capable", having="resuming normal operations")
    assert await pods.execute("capable", *FETCH) == "It works!"


@pytest.mark.parametrize("user", [0, 911])
async def test_apache_logs_to_its_terminal_and_stops_only_when_asked(start, pods, user):
    """Apache takes SIGWINCH, which a change of the terminal's size sends too, for the order to stop."""
    name = f"apache-{user}"
    await start(name, "apache", tty=True, stdin=True, securityContext={"runAsUser": user})
    await pods.log(name, having="resuming normal operations")
    assert await pods.execute(name, *FETCH, tty=True) == "It works!"
    assert "SIGWINCH" not in await pods.log(name, having="GET /page HTTP/1.1 200")
    assert await pods.stop(name) == 0
    await pods.log(name, having="caught SIGWINCH, shutting down gracefully")


async def test_podman_runs_a_container_in_a_privileged_pod(start, pods):
    await start("podman", securityContext=PRIVILEGED)
    await pods.log("podman", having="process 1 of inner")
    assert await pods.ended("podman") == 0
