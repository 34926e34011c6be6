"""`status`, `doctor`, `why`, the dashboard and notifications agree on each planted fault, and on its repair."""

import asyncio
import inspect
import json
import re
import subprocess
from fnmatch import fnmatchcase

import pytest
from playwright.async_api import expect

from scripts.dashboard.browser import PROGRAM, chromium
from tests.integration.access.secure_master import typed
from tests.integration.clusters import PATIENT, PATIENT_COMMAND
from tests.integration.features.dashboard.visits import go, site_of, verdict
from tests.integration.features.diagnosis.notifications.receiver import receiving
from tests.integration.features.diagnosis.planted_faults import WAVES, Remedy, app, cron
from tests.needs import needs, needs_pod_network
from tests.waiting import until

pytestmark = [needs_pod_network, needs(PROGRAM, "haproxy")]
READ_ONLY = ("why ", "get ", "describe ", "events ")


@pytest.fixture
def disks(tmp_path):
    mounted = [tmp_path / "disks" / name for name in ("full", "filling", "lost")]
    for folder in mounted:
        folder.mkdir(parents=True)
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=16m,mode=755", "disk", folder], check=True)
    yield tmp_path / "disks"
    subprocess.run(["umount", "--lazy", *mounted], check=True)


class Trial:
    """One fault in its namespace."""

    def __init__(self, site, fault):
        self.site, self.fault, self.namespace = site, fault, fault.name
        self.subject = "/".join(fault.id.split("/")[:2]) if fault.subject is None else fault.subject
        self.problem = {}

    async def run(self, line):
        namespace = "" if " -n " in line or line.startswith("backup") else f"-n {self.namespace}"
        code, out, err = await typed(
            f"--server {self.site.cluster.server} {PATIENT_COMMAND} {namespace} {line}"
        )
        return code, out, err

    def commands(self):
        return re.findall("`orchestra ([^`]*)`", self.problem["remedy"])

    async def take(self, steps):
        for step in steps:
            if isinstance(step, Remedy):
                step = next(each for each in self.commands() if each.startswith(step.start))
            if isinstance(step, dict):
                await self.site.apply(self.namespace, step)
            elif isinstance(step, str):
                code, out, err = await self.run(step.removeprefix("!"))
                assert bool(code) == step.startswith("!"), (step, out, err)
            elif inspect.isawaitable(result := step(self.site)):
                await result

    def is_this(self, problem):
        subject = problem["name"] and f"{problem['kind'].lower()}/{problem['name']}"
        return (
            fnmatchcase(problem["id"], self.fault.id)
            and subject == self.subject
            and problem["severity"] == ("warning" if self.fault.is_warning else "problem")
            and re.search(self.fault.cause, problem["text"])
        )

    async def reported(self, command):
        """Returns a command's exit code and its problems."""
        code, out, err = await self.run(f"{command} -o json")
        assert out, (self.namespace, command, err)
        report = json.loads(out)
        if command == "doctor":
            found = [each for each in report["findings"] if each["scope"] == "cluster"]
            # What `doctor` finds on the machine of the tests is no part of them.
            assert code == any(each["severity"] == "problem" for each in report["findings"])
            return int(any(each["severity"] == "problem" for each in found)), found
        return code, report["problems"] if command == "status" else report["items"][0]["problems"]

    async def check_commands(self):
        code = 0 if self.fault.is_warning else 1
        why = f"why {self.subject or 'node/n2'}"
        for command, wanted in {
            "status": code,
            "doctor": code,
            **({why: 3 * code} if self.subject else {}),
        }.items():
            _, problems = await until(
                lambda: self.reported(command),  # noqa: B023
                lambda seen: seen[0] == wanted and any(map(self.is_this, seen[1])),  # noqa: B023
            )
            self.problem = next(filter(self.is_this, problems))
            assert self.problem["remedy"]
            assert re.search(self.fault.remedy, self.problem["remedy"])
        await until(lambda: self.run(why), lambda said: re.search(self.fault.cause, said[1] + said[2]))
        for command in (each for each in self.commands() if each.startswith(READ_ONLY)):
            assert (await self.run(command))[0] in (0, 3), command

    async def check_page(self, page):
        await go(page, f"?namespace={self.namespace}")
        cause = re.compile(self.fault.cause.removeprefix("(?i)"), re.IGNORECASE)
        lines = verdict(page).get_by_role("listitem").filter(has_text=cause)
        where = f" in {self.namespace}" if self.problem["namespace"] else ""
        about = self.subject and f"{self.problem['kind']} {self.problem['name']}{where}"
        await expect(lines.filter(has_text=about).first).to_be_visible()

    def is_about_this(self, paragraph):
        where = f" in {self.namespace}" if self.problem["namespace"] else ""
        if self.subject:
            return f"{self.subject}{where}" in paragraph
        return self.problem["text"][:10].lower() in paragraph.lower()

    async def check_messages(self, receiver):
        def sent():
            # A cause may change while its problem lasts, and only its first is sent.
            return [each for each in receiver.problems() if self.is_about_this(each)]

        if self.fault.is_sent:
            await until(sent)
            assert any(re.search(self.fault.cause, each) for each in sent()), sent()
        else:
            assert not any(re.search(self.fault.cause, each) for each in sent())

    async def check_quiet(self):
        for command in ("status", "doctor"):
            await until(lambda: self.reported(command), lambda seen: seen == (0, []))  # noqa: B023
        code, out, err = await self.run(f"why {self.subject or 'node/n2'}")
        assert (code, err) == (0, "") or "not found" in err, out + err


@pytest.mark.parametrize("wave", WAVES)
async def test_all_five_places_agree(wave, tmp_path, disks):
    is_of_masters = wave == "masters"
    backups = tmp_path / "backups"
    options = {
        "masters": 3 if is_of_masters else 1,
        "keep": False,
        "capacity": "cpu=4,memory=1Gi,pods=110",
        "master_flags": [PATIENT, *([f"--backup-to={backups}"] if is_of_masters else [])],
    }
    async with (
        chromium() as browser,
        site_of(browser, 2 if is_of_masters else 3, **options) as site,
        receiving() as receiver,
    ):
        site.disks, site.backups = disks, backups
        trials = [Trial(site, fault) for fault in WAVES[wave]]
        for trial in trials:
            await site.run(f"create namespace {trial.namespace}")
            await trial.take(trial.fault.plant)
        for trial in trials:
            await trial.check_commands()
        await site.run(f"notify add http://{receiver.address}/ --after=1s")
        async with site.visit() as page:
            for trial in trials:
                await trial.check_page(page)
                await trial.check_messages(receiver)
            for trial in trials:
                await trial.take(trial.fault.repair)
            for trial in trials:
                await trial.check_quiet()
            await go(page, "?namespace=")
            await expect(verdict(page)).to_contain_text("All is well")
        lasting = [each for each in receiver.problems() if "oom-once" not in each]
        await until(receiver.recoveries, lambda found: len(found) >= len(lasting))
        assert len(set(receiver.problems())) == len(receiver.problems())


async def test_a_healthy_cluster_under_rollouts_and_cron_jobs_reports_nothing():
    recreated = app()
    recreated["spec"]["strategy"] = {"type": "Recreate"}
    workloads = {
        "rolling": app(),
        "recreated": recreated,
        "stateful": app(kind="StatefulSet"),
        "daemon": app(kind="DaemonSet"),
    }
    cron_jobs = {
        "overlapping": cron("sleep 4", 3),
        "waiting": cron("sleep 4", 3, concurrencyPolicy="Forbid"),
        "forgetful": cron("true", 3, successfulJobsHistoryLimit=0),
    }
    async with site_of(None, 1) as site:
        for name, manifest in (workloads | cron_jobs).items():
            await site.run(f"create namespace {name}")
            await site.apply(name, manifest)

        async def roll_out():
            for name, manifest in [*workloads.items()] * 3:
                for verb in ("restart", "status"):
                    await site.run(f"rollout {verb} {manifest['kind']}/app -n {name}")
            await until(lambda: site.run("get jobs -n waiting"), lambda out: out.count("Complete") >= 2)

        async def look():
            assert not (await site.client.summary()).problems
            return rolling.done()

        async with asyncio.TaskGroup() as group:
            rolling = group.create_task(roll_out())
            await until(look)
