"""Pods with images that the last release has started run on under today's agent, and restart as today's do.

The same holds for Compose projects.
"""

import subprocess
from pathlib import Path

from tests.images import busybox
from tests.needs import needs_root, require
from tests.released.compose_projects import ComposeProjects
from tests.released.group import reset_agent
from tests.released.site import ROOT, Site
from tests.released.versions import old_code
from tests.waiting import until

pytestmark = needs_root

MASTER = "127.84.0.1:7170"
OBJECTS = """
{apiVersion: v1, kind: ConfigMap, metadata: {name: settings}, data: {word: old}}
---
apiVersion: v1
kind: Pod
metadata: {name: p}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: c
    image: box:1
    args: [sh, -c, "echo $$$$ >>/data/pids; until rm /data/end; do sleep 0.1; done 2>/dev/null"]
    tty: true
    volumeMounts: [{name: data, mountPath: /data}, {name: settings, mountPath: /etc/settings}]
    resources: {limits: {memory: 64Mi}}
  volumes: [{name: data, emptyDir: {}}, {name: settings, configMap: {name: settings}}]
"""
LOOK = "cat /data/pids /etc/hostname; grep -c localhost /etc/hosts; cat /etc/settings/word"


def make_image(folder: Path) -> None:
    (folder / "layer.tar").write_bytes(busybox())
    steps = """umoci init --layout image; umoci new --image image:t; umoci raw add-layer --image image:t layer.tar
        tar -C image -cf image.tar ."""
    subprocess.run(["sh", "-ec", steps], cwd=folder, check=True)


async def test_a_pod_with_an_image_runs_on(tmp_path: Path) -> None:
    require("umoci")
    old = old_code()
    make_image(tmp_path)
    (tmp_path / "objects.yaml").write_text(OBJECTS)
    async with Site(tmp_path) as site:

        async def start(code: Path) -> None:
            await site.start("m", "master", "--listen", MASTER, "--data-dir", "m", code=code)
            await site.until_listening("127.84.0.1", 7170)
            words = "--name", "n", "--master", MASTER, "--data-dir", "n", "--address", "127.84.0.11"
            await site.start("n", "agent", *words, code=code)

        async def typed(*words: str, code: Path = ROOT) -> list[str]:
            return (await site.until_done(words[0], "-s", MASTER, *words[1:], code=code)).split()

        async def sees(pids: list[str], word: str, code: Path = ROOT) -> None:
            await until(
                lambda: typed("exec", "p", "--", "sh", "-c", LOOK, code=code),
                lambda said: said[:-2] == [*pids, "p"] and said[-1] == word,
            )

        projects = ComposeProjects(site, MASTER)
        await start(old)
        try:
            await typed("push", "image.tar", "box:1", code=old)
            await typed("apply", "-f", "objects.yaml", code=old)
            await sees(["1"], "old", old)
            await projects.deploy(old)
            for name in ("n", "m"):
                await site.stop(name)
            await start(ROOT)
            await typed("patch", "configmap", "settings", "-p", '{"data": {"word": "new"}}')
            await sees(["1"], "new")
            # The next container starts in the sandbox that the release has made.
            await typed("exec", "p", "--", "touch", "/data/end")
            await sees(["1", "1"], "new")
            await typed("delete", "pod", "p")
            await projects.check()
            await typed("delete", "namespace", "wiki", "proxy")
            await until(lambda: not list((tmp_path / "n/pods").iterdir()))
        finally:
            await reset_agent(site, "n")
