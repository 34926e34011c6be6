"""`autoscale`, `get` and `describe` of autoscalers print what kubectl prints."""

import json
import re

import yaml

from tests.integration.access.secure_master import secure_master
from tests.integration.kubernetes.kubectl import Kubectl
from tests.needs import needs
from tests.unit.objects.inert_kinds import manifest
from tests.waiting import until

pytestmark = needs("kubectl")

FLAGS = ("--min 2 --cpu 70% --memory 200", "--cpu 0.5k --name other", "--cpu-percent 30 --memory 60%", "")


def without_ages(text: str) -> str:
    return re.sub(r"\b\d+s\b *", "AGE ", text)


async def test_both_command_lines_print_alike(tmp_path):
    async with secure_master(tmp_path / "master") as master:
        kubectl = await Kubectl.of_new_user(master.owner, master.address, tmp_path / "admin")
        await master.good("create deployment web --image web:1")
        code, out, err = await master.run("autoscale deployment web --max 3 --dry-run=server")
        assert (code, out) == (0, await kubectl.good("autoscale deployment web --max 3 --dry-run=server"))
        assert "the container web requests no cpu" in err
        await master.good("set resources deployment web --requests=cpu=100m,memory=10Mi")
        for flags in FLAGS:
            line = f"autoscale deployment/web --max 5 {flags} --dry-run=client -o json"
            theirs, ours = json.loads((await kubectl.run(line)).out), json.loads(await master.good(line))
            assert (ours["metadata"], ours["spec"]) == (theirs["metadata"], theirs["spec"]), flags
        assert (await master.run("autoscale node/none --max 2"))[0] == 1
        assert await master.good("autoscale deploy web --max 4 --min 2 --name plain") == (
            "horizontalpodautoscaler.autoscaling/plain autoscaled\n"
        )
        every_metric = manifest("HorizontalPodAutoscaler")
        every_metric["spec"]["scaleTargetRef"]["name"] = "absent"
        await kubectl.good("apply -f -", yaml.safe_dump(every_metric))

        async def is_alike(line: str, text: str) -> bool:
            theirs, ours = without_ages(await kubectl.good(line)), without_ages(await master.good(line))
            return text in ours and ours == theirs

        await until(lambda: is_alike("describe hpa plain", "2 current / 2 desired"))
        await until(lambda: is_alike("describe hpa web", "FailedGetScale"))
        await until(lambda: is_alike("get hpa", "cpu: <unknown>/80%"))
