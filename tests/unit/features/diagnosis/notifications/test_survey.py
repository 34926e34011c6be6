"""What a survey of a running control plane reports, and which absences it distrusts."""

import asyncio
import time

from orchestra.features.diagnosis.control.notifications.survey import REPORTS_MAX, take_survey, why_idle
from orchestra.features.diagnosis.control.notifications.tracker import Incident, ProblemKey, Report, Severity
from orchestra.features.diagnosis.model.notifications import Mute
from orchestra.objects.kinds import CRON_JOB, NODE, PERSISTENT_VOLUME, POD, STORAGE_CLASS
from orchestra.objects.volumes import PROVIDED, PROVISIONER
from orchestra.objects.volumes.versions import FAILURE, FOLDER_IS_MISSING
from orchestra.objects.workloads.applications import ObjectName
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra.pb import ledger_v1_pb2 as ledger
from tests.unit.control.controllers.storage.test_missing_data import claim_of_size
from tests.unit.features.diagnosis.route_checks.test_route_checks import running, service, site, workload
from tests.unit.store import samples


async def survey_of(cluster):
    await asyncio.sleep(15)
    return await take_survey(cluster.term.publisher, mutes=())


async def test_a_slow_crash_loop_lasts_between_its_crashes():
    def restart(pod):
        pod.status.conditions[0].status = "True"
        status = pod.status.containerStatuses[0]
        status.ready, status.restartCount = True, 5
        status.ClearField("state")
        status.state.running.startedAt.seconds = int(time.time())
        status.lastState.terminated.finishedAt.seconds = int(time.time())

    async with running() as cluster:
        await cluster.pod("crash", waiting="CrashLoopBackOff")
        ((key, report),) = (await survey_of(cluster)).reports.items()
        await cluster.objects.mutate(POD, "default", "crash", restart, subresource="status")
        for seconds, may_last in ((120, True), (600, False)):
            await asyncio.sleep(seconds)
            survey = await survey_of(cluster)
            assert (survey.reports, survey.may_last(key, Incident(report, 0), steady_seconds=600)) == (
                {},
                may_last,
            )


async def test_causes_have_no_output_of_programs_and_no_values_of_secrets():
    def explain(pod):
        pod.status.containerStatuses[0].state.waiting.message = "refused for swordfish"

    async with running() as cluster:
        await cluster.objects.create(
            core.Secret(metadata={"namespace": "default", "name": "s"}, data={"a": b"swordfish\n"})
        )
        for name, reason in (("hook", "PostStartHookError"), ("pull", "ErrImagePull")):
            await cluster.pod(name, waiting=reason)
            await cluster.objects.mutate(POD, "default", name, explain, subresource="status")
        texts = {key.id: each.text for key, each in (await survey_of(cluster)).reports.items()}
        assert "efused" not in texts["pod/hook"]
        assert "Refused for [hidden]" in texts["pod/pull"]


async def test_a_dead_node_stands_for_its_applications_and_ends_none_of_its_problems():
    report = ledger.Report()

    async def backups():
        return report

    async with running(backups=backups) as cluster:
        await cluster.leader.join("n2")
        await cluster.pod("web", "0.0.0.0:8080")
        await cluster.leader.create(service("web", "web", 8080), site("web"))
        await cluster.objects.mutate(NODE, "", "n1", lambda node: setattr(node.spec, "unschedulable", True))
        assert not (await survey_of(cluster)).reports
        report.problems.add(id="backups/incomplete/n1", text="It lacks a.")
        assert list((await survey_of(cluster)).reports) == [("", "backups/incomplete/n1")]
        await cluster.agent.disconnect()
        await asyncio.sleep(60)
        survey = await survey_of(cluster)
        assert list(survey.reports) == [("", "node/n1")], [each.text for each in survey.reports.values()]
        assert "pod/web in default" in survey.reports["", "node/n1"].text
        earlier = Report(Severity.WARNING, "", "", ObjectName("", "n1", NODE.kind))
        assert survey.may_last(ProblemKey("", "node/n1/disk"), Incident(earlier, 0), 600)


async def test_a_cron_job_recovers_by_a_success_and_not_by_the_deletion_of_its_failed_job():
    def run_without_success(cron_job):
        cron_job.status.lastScheduleTime.seconds = int(time.time())

    def succeed(cron_job):
        cron_job.status.lastSuccessfulTime.seconds = int(time.time())

    def suspend(cron_job):
        cron_job.spec.suspend = True

    async with running() as cluster:
        made = CRON_JOB.message(
            metadata={"namespace": "default", "name": "c"}, spec={"schedule": "@every 480000h"}
        )
        template = made.spec.jobTemplate.spec.template
        template.spec.CopyFrom(samples.pod("p").spec)
        template.spec.restartPolicy = "Never"
        report = Report(Severity.PROBLEM, "", "", ObjectName.of(await cluster.objects.create(made)))
        known = (
            ProblemKey("default", "cronjob/c"),
            Incident(report, int(time.time()), confirmed=Severity.PROBLEM),
        )
        await cluster.objects.mutate(CRON_JOB, "default", "c", run_without_success, subresource="status")
        assert (await survey_of(cluster)).may_last(*known, steady_seconds=600)
        await cluster.objects.mutate(CRON_JOB, "default", "c", succeed, subresource="status")
        assert not (await survey_of(cluster)).may_last(*known, steady_seconds=600)
        assert why_idle(cluster.term.publisher, report.subject) == ""
        await cluster.objects.mutate(CRON_JOB, "default", "c", suspend)
        await survey_of(cluster)
        assert why_idle(cluster.term.publisher, report.subject) == "it was suspended"


async def test_the_disk_of_a_storage_class_fills_and_recovers():
    key = ProblemKey("", "node/n1/disk/mnt/My_disk")
    incident = Incident(Report(Severity.WARNING, "", ""), 0)
    assert Mute("*", "node/n1/disk/mnt/my_disk", 0).matches(*key)
    async with running() as cluster:
        await cluster.leader.create(
            STORAGE_CLASS.message(
                metadata={"name": "big"}, provisioner=PROVISIONER, parameters={"folder": "/mnt/My_disk"}
            )
        )
        assert not (await survey_of(cluster)).reports
        resources = cluster.leader.runner.control_plane.hub.resources
        for free, keys, may_last in ((9, [key], True), (11, [], True), (13, [], False), (0, [key], True)):
            disk = wire.FolderDisk(folder="/mnt/My_disk", size_bytes=100, free_bytes=free)
            resources.record_report("n1", wire.DiskReport(disks=[disk]))
            survey = await survey_of(cluster)
            assert (list(survey.reports), survey.may_last(key, incident, 600)) == (keys, may_last)
        await cluster.objects.delete(STORAGE_CLASS, "", "big")
        assert not (await survey_of(cluster)).may_last(key, incident, 600)


async def test_missing_data_is_sent_with_the_command_that_restores_it():
    def lose_folder(volume):
        volume.metadata.annotations.update({PROVIDED: "1Gi", FAILURE: f"/volumes/data{FOLDER_IS_MISSING}"})

    async with running() as cluster:
        await cluster.objects.create(claim_of_size("1Gi"))
        await survey_of(cluster)
        (volume,) = cluster.term.publisher.index.informers.of(PERSISTENT_VOLUME).list()
        await cluster.objects.mutate(PERSISTENT_VOLUME, "", volume.metadata.name, lose_folder)
        (report,) = (await survey_of(cluster)).reports.values()
        assert report.severity == Severity.PROBLEM
        assert "default/data lacks its data" in report.text
        assert "orchestra backup restore volume/data -n default" in report.text


async def test_a_route_does_not_quote_the_refusal_of_its_pods():
    async with running() as cluster:
        refused = workload("web", 1)
        refused.spec.template.spec.priorityClassName = "swordfish"
        await cluster.leader.create(refused, service("web", "web", 8080), site("web"))
        survey = await survey_of(cluster)
        assert "swordfish" in (await cluster.problems())["web"]
        assert list(survey.reports) == [("default", "deployment/web")]
        assert "swordfish" not in str(survey.reports)


async def test_problems_beyond_the_limit_are_counted():
    async with running() as cluster:
        for number in range(REPORTS_MAX + 3):
            await cluster.objects.create(core.Node(metadata={"name": f"gone-{number}"}))
        assert "and 3 are not sent" in (await survey_of(cluster)).reports["", "notification/overflow"].text
