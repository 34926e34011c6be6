"""kubectl prints and exits alike against real Kubernetes and against Orchestra, and containers find the same.

Both clusters run here, each with one node that runs real containers. `kubectl_commands.txt` has the commands.
Only `kubectl top` has no peer, because the real cluster lacks a metrics-server: it is compared with its known form.
`containers/` has the probe and the pods that run it. The two comparisons share a file so that they share the clusters.
"""

import asyncio
import contextlib
import difflib
import re
import shlex
from pathlib import Path
from typing import NamedTuple

import pytest
import pytest_asyncio

from orchestra_agent.kernel import netns
from orchestra_agent.runtime.spawner import syscalls
from tests.images import busybox, layer, registry
from tests.integration.clusters import cluster_of
from tests.integration.kubernetes.containers import allowed, surroundings
from tests.integration.kubernetes.kubectl import Kubectl, Said
from tests.integration.kubernetes.kubectl_masks import masked
from tests.integration.kubernetes.real_kubernetes import PAUSE, real_kubernetes, require_kubernetes
from tests.needs import needs_pod_network
from tests.waiting import DEADLINE_SECONDS, until

pytestmark = [needs_pod_network, pytest.mark.asyncio(loop_scope="module")]

SERVE = "trap 'exit 0' TERM; httpd -p 8080 -h /www; echo one; echo two; sleep 1d & wait"
# This story changes the node, so it runs after the others.
LAST = "nodes"
FIRST = [
    "kubectl create namespace $STORY && kubectl config set-context --current --namespace $STORY",
    "kubectl wait --for create serviceaccount/default --timeout 2m",
]


class Row(NamedTuple):
    """A line for bash. `kubectl_commands.txt` explains the marks."""

    marks: str
    line: str


def read_stories() -> dict[str, list[Row]]:
    stories: dict[str, list[Row]] = {}
    text = Path(__file__).with_name("kubectl_commands.txt").read_text()
    for line in re.sub(r"\n +", " ", text).splitlines():
        if line.startswith("== "):
            rows = stories[line[3:]] = [Row("", each) for each in FIRST]
        elif line and not line.startswith("#"):
            rows.append(Row(*re.fullmatch(r"([!~]*) ?(.*)", line).groups()))
    return stories


STORIES = read_stories()


def transcript(said: Said) -> list[str]:
    errors = [f"stderr: {line}" for line in masked(said.err).splitlines()]
    return [f"exit code {said.code}", *masked(said.out).split("\n"), *errors]


async def difference(row: Row, shells: list[Kubectl], story: str) -> str:
    """Runs a row on both sides at once, and returns what is wrong with it, or ""."""
    # Without --norc, bash reads ~/.bashrc if its input is a socket.
    words, found = shlex.join(["--norc", "-o", "pipefail", "-c", row.line]), "it did not end"

    async def is_alike() -> bool:
        nonlocal found
        real, ours = await asyncio.gather(*(each.run(words, "", "bash", STORY=story) for each in shells))
        lines = difflib.unified_diff(transcript(real), transcript(ours), "real", "ours", n=1, lineterm="")
        found = "\n".join(lines)
        if bool(real.code) != ("!" in row.marks):
            found += f"\nthe table does not expect this of real Kubernetes: {real}"
        return not found

    # The failure of a wait is in `found`.
    with contextlib.suppress(AssertionError):
        await until(is_alike, lambda alike: alike or "~" not in row.marks, seconds=DEADLINE_SECONDS)
    return found and f"$ {row.line}\n{found}"


async def differences(story: str, admins: list[Kubectl]) -> list[str]:
    shells = [admin.in_folder(admin.folder / "stories" / story) for admin in admins]
    found = []
    for row in STORIES[story]:
        if text := await difference(row, shells, story):
            found.append(text)
            if "~" in row.marks:  # Each further one might take as long as this one did.
                break
    return found


@pytest.fixture(scope="module")
def images(tmp_path_factory):
    require_kubernetes()
    with netns.entered(None), registry(tmp_path_factory.mktemp("registry")) as served:
        served.push(PAUSE, [busybox()], {"Cmd": ["sleep", "1d"]})
        for tag in "12":
            page = layer({"/www/index.html": f"version {tag}\n"})
            served.push(f"library/web:{tag}", [busybox(), page], {"Cmd": ["sh", "-c", SERVE]})
        yield served


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def admins(images, tmp_path_factory):
    """The administrators of real Kubernetes and of Orchestra."""
    folder = tmp_path_factory.mktemp("clusters")
    # Both nodes have shared mounts, as under systemd. None of them reaches the machine's namespace.
    syscalls.unshare(syscalls.CLONE_NEWNS)
    for propagation in (syscalls.MS_SLAVE, syscalls.MS_SHARED):
        syscalls.mount("", "/", "", propagation | syscalls.MS_REC)
    async with (
        cluster_of(1, keep=False, agent_flags=[f"--registries={images.mirrors}"]) as (cluster, client),
        real_kubernetes(folder / "real", images.address) as real,
    ):
        yield [real, await Kubectl.of_new_user(client, cluster.server, folder / "ours")]


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def found(admins, request):
    """The differences of each selected story. They run at the same time, because each mostly waits."""
    tests = [item for item in request.session.items if item.function is test_kubectl_prints_and_exits_alike]
    chosen = [item.callspec.params["story"] for item in tests]
    names = [name for name in chosen if name != LAST]
    results = dict(zip(names, await asyncio.gather(*(differences(n, admins) for n in names)), strict=True))
    return results | ({LAST: await differences(LAST, admins)} if LAST in chosen else {})


@pytest.mark.parametrize("story", STORIES)
async def test_kubectl_prints_and_exits_alike(found, story):
    if found[story]:
        pytest.fail("\n\n".join(found[story]), pytrace=False)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def probed(images, admins, tmp_path_factory):
    """What the probe finds to differ, with the runs that show it."""
    folder = tmp_path_factory.mktemp("probe")
    surroundings.push_probe(images, folder)
    (folder / "shared").mkdir()
    return allowed.differences(
        *await asyncio.gather(*(surroundings.of(each, folder / "shared") for each in admins))
    )


async def test_containers_differ_only_as_the_manual_says(probed):
    entries = allowed.entries()
    unlisted = [
        f"{found.name}: {found.real!r} under containerd, but {found.ours!r} here, in {', '.join(runs[:3])}"
        for found, runs in probed.items()
        if not any(entry.covers(found) for entry in entries)
    ]
    if unlisted:
        pytest.fail("\n".join(sorted(unlisted)), pytrace=False)


async def test_each_difference_in_the_manual_still_exists(probed):
    outdated = [entry.pattern for entry in allowed.entries() if not any(map(entry.covers, probed))]
    assert not outdated, f"docs/containers.md lists what no longer differs in this way: {', '.join(outdated)}"


async def test_top_shows_the_node_and_its_pods(admins):
    ours = admins[1]
    await ours.good("run measured --image web:1")
    for line, form in {
        "top node": r"NAME +CPU\(cores\) +CPU\(%\) +MEMORY\(bytes\) +MEMORY\(%\) *\nn1 +\d+m +\d+% +\d+Mi +\d+% *\n",
        "top pod": r"NAME +CPU\(cores\) +MEMORY\(bytes\) *\nmeasured +\d+m +\d+Mi *\n",
    }.items():
        said = await until(lambda line=line: ours.run(line), lambda said: said.code == 0 and said.out)
        assert re.fullmatch(form, said.out)
