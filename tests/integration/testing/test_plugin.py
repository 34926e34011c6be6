"""The pytest plugin, as users meet it. tests/integration/test_installing.py runs it from a wheel."""

import os
import signal
import sys

import pytest

from tests.integration.network import as_nobody
from tests.integration.testing.leftovers import enclosure
from tests.integration.testing.projects import ROOT, check_readme_test, readme_test, run_pytest
from tests.needs import needs, needs_pod_network, needs_root
from tests.waiting import until_blocking

UNUSED = """
import sys

def test_nothing_is_loaded(pytestconfig):
    assert pytestconfig.pluginmanager.has_plugin("orchestra")
    loaded = {name for name in sys.modules if name.startswith(("orchestra", "grpc", "google.protobuf"))}
    assert loaded == {"orchestra", "orchestra.testing", "orchestra.testing.plugin"}
"""

WITHOUT_ROOT = """
import urllib.request
import pytest
from orchestra.testing import NeedsRoot

@pytest.mark.orchestra(nodes=2, masters=3)
@pytest.mark.asyncio
async def test_faults(orchestra_async_cluster):
    cluster = orchestra_async_cluster
    assert not cluster.is_isolated
    await cluster.run("create deployment web --replicas=2 --port=80 -- sh -c 'exec python3 -m http.server $PORT'")
    await cluster.run("expose deployment web")
    await cluster.wait_ready()
    url = await cluster.url("web")
    for fault in (cluster.kill_leader(), cluster.kill("n1"), cluster.freeze("n2")):
        async with fault:
            await cluster.wait_ready()
            assert len((await cluster.client.list("nodes")).items) == 2
    await cluster.wait_ready()
    with urllib.request.urlopen(url) as response:
        assert response.status == 200
    with pytest.raises(NeedsRoot, match="partition .* but the test does not run as root"):
        await cluster.partition("n1")
"""

FORGOTTEN_AWAIT = """
import pytest

@pytest.mark.orchestra(nodes=0)
@pytest.mark.asyncio
async def test_fault(orchestra_async_cluster):
    orchestra_async_cluster.kill_leader()

@pytest.mark.orchestra(nodes=1, agent_flags=["--no-such-flag"])
def test_start(orchestra_cluster):
    pass
"""

HANGING = """
import pathlib, time

def test_hangs(orchestra_cluster):
    orchestra_cluster.run("create deployment sleeper --replicas=3 -- sleep 1000")
    orchestra_cluster.wait_ready()
    orchestra_cluster.freeze("n1")
    if orchestra_cluster.is_isolated:
        orchestra_cluster.delay("n2", seconds=0.01)
    pathlib.Path("hanging").touch()
    time.sleep(1000)
"""


def test_a_run_without_a_cluster_imports_nothing(tmp_path):
    run_pytest(tmp_path, UNUSED)


@needs_root
@needs("newuidmap", "slirp4netns", "nft")
def test_the_readme_as_an_ordinary_user(tmp_path):
    assert "1 passed" in run_pytest(tmp_path, readme_test(), user="equipped")


# In CI, test_installing.py checks the same report as root.
@pytest.mark.exhaustive
@needs_root
@needs("newuidmap", "slirp4netns", "nft")
def test_an_ordinary_user_learns_why_the_readme_fails_with_one_replica(tmp_path):
    check_readme_test(tmp_path, user="equipped")


@needs_root
def test_an_ordinary_user_has_all_faults_but_those_of_the_network(tmp_path):
    run_pytest(tmp_path, WITHOUT_ROOT, user="nobody")


def test_a_fault_without_await_and_a_failed_start_are_errors(tmp_path):
    output = run_pytest(tmp_path, FORGOTTEN_AWAIT, code=1)
    assert "the fault <kill of the leader> never took effect" in output, output
    assert "the cluster does not start: n1 exited with code 2" in output, output
    assert "--no-such-flag" in output, output


@needs_pod_network
@pytest.mark.parametrize("user", ["root", "nobody"])
def test_nothing_is_left_after_sigkill(tmp_path, user):
    (tmp_path / "test_app.py").write_text(HANGING)
    through = [sys.executable, as_nobody.__file__] if user == "nobody" else []
    with enclosure(tmp_path) as place:
        if through:
            for folder in (tmp_path, place.temporary):
                os.chown(folder, as_nobody.NOBODY, as_nobody.NOBODY)
        with place.start(*through, sys.executable, "-m", "pytest", cwd=tmp_path) as process:
            try:
                until_blocking(lambda: (tmp_path / "hanging").exists() or process.poll() is not None)
                assert {"process", "file"} <= {each.kind for each in place.leftovers()}
            finally:
                os.killpg(process.pid, signal.SIGKILL)
        assert place.settled_leftovers() == []


@needs_pod_network
def test_the_next_run_removes_a_cluster_whose_cleaner_was_killed_too(tmp_path):
    (tmp_path / "test_app.py").write_text(HANGING)
    next_run = "from orchestra.testing import Cluster\nwith Cluster(nodes=0): pass"
    with enclosure(tmp_path) as place:
        with place.start(sys.executable, "-m", "pytest", cwd=tmp_path) as process:
            try:
                until_blocking(lambda: (tmp_path / "hanging").exists() or process.poll() is not None)
                (cleaner,) = (each.what for each in place.leftovers() if "testing.cleaner" in each.what)
                os.kill(int(cleaner.partition(":")[0]), signal.SIGKILL)
            finally:
                os.killpg(process.pid, signal.SIGKILL)
        assert {each.kind for each in place.settled_leftovers()} == {"cgroup", "file"}
        assert place.start(sys.executable, "-c", next_run, cwd=tmp_path).wait() == 0
        assert place.settled_leftovers() == []


def test_the_readme_shows_the_client_example_that_runs():
    example = (ROOT / "examples/clients/list_pods.py").read_text()
    assert example[example.index("from orchestra") :] in (ROOT / "README.md").read_text()
