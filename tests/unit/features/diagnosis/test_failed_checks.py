"""A check that raises or hangs is reported and logged, and hides nothing else."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from orchestra.base.errors import InternalError
from orchestra.features.diagnosis.control.explanations.route_chain import RouteChain
from orchestra.features.diagnosis.control.history.storage import ClusterHistory
from orchestra.features.diagnosis.control.notifications.survey import take_survey
from orchestra.features.diagnosis.control.notifications.tracker import Incident, ProblemKey, Report, Severity
from orchestra.features.diagnosis.control.overview import overview
from orchestra.features.diagnosis.control.permissions import CallerPermissions
from orchestra.features.diagnosis.control.publisher import OverviewPublisher
from orchestra.features.diagnosis.control.service import InsightLeader
from orchestra.features.diagnosis.control.sources import InsightSources, MastersInfo
from orchestra.objects.kinds import POD
from orchestra.pb import insight_v1_pb2 as pb
from tests.unit.features.diagnosis.route_checks.test_route_checks import Cluster, service, site
from tests.unit.features.ingress.control.leader import leading
from tests.unit.store import samples

EVERYTHING = pb.OverviewRequest(nodes={"limit": 10}, applications={"limit": 10})


def raises(*_):
    raise KeyError("a tenant's secret")


async def fails(*_):
    raises()


async def hangs(*_):
    await asyncio.Event().wait()


@asynccontextmanager
async def running(edge=None, **masters):
    """Yields a cluster that has a crashing pod, and the sources of its diagnosis."""
    async with leading() as leader:
        agent = await leader.join("n1")
        plane = leader.runner.control_plane
        selections = plane.controllers.context.selections
        sources = InsightSources(plane.hub, selections, edge or (lambda: plane.edge.actor))
        term = InsightLeader(leader.objects, sources, ClusterHistory(0), MastersInfo("m1", **masters), None)
        task = asyncio.create_task(term.publisher.run())
        cluster = Cluster(leader, agent, term)
        await cluster.pod("crash", waiting="CrashLoopBackOff")
        yield cluster, sources
        task.cancel()
        await asyncio.wait([task])


async def problems_of(cluster):
    (update,) = [each async for each in cluster.term.overview(EVERYTHING)]
    return {each.id: each.text for each in update.summary.problems if each.state == pb.BAD}


@pytest.mark.parametrize(
    ("broken", "text"),
    [
        ({"members": raises}, "The check of the masters has failed with KeyError."),
        ({"faults": fails}, "The check of injected faults has failed with KeyError."),
        ({"actor_trees": hangs}, "The check of the masters' actors has not finished within 8 s."),
        ({"backups": hangs}, "The check of the backups has not finished within 8 s."),
        ({"edge": raises}, "The check of routes and Services has failed with KeyError."),
    ],
)
async def test_the_overview_and_notifications_name_the_check_and_show_the_rest(broken, text, caplog):
    async with running(**broken) as (cluster, _):
        problems = await problems_of(cluster)
        assert text in problems.values()
        assert "pod/crash" in problems

        await asyncio.sleep(30)
        survey = await take_survey(cluster.term.publisher, mutes=())
        assert {key.id for key in survey.reports} == problems.keys()
        earlier = Incident(Report(Severity.PROBLEM, "backups", "They fail."), 0)
        assert survey.may_last(ProblemKey("", "backups/failed"), earlier, steady_seconds=0)
    logged = [each for each in caplog.records if each.message == "a check has failed"]
    assert all(each.exc_info for each in logged)
    logged += (each for each in caplog.records if each.message == "a check has not finished")
    assert len(logged) == sum(each.startswith("check/") for each in problems)


async def test_a_check_that_works_again_is_no_longer_reported():
    answers = [fails]

    async def faults():
        return await answers[0]() if answers else ()

    async with running(faults=faults) as (cluster, _):
        assert "check/injected-faults" in await problems_of(cluster)
        answers.clear()
        await asyncio.sleep(3)
        assert list(await problems_of(cluster)) == ["pod/crash"]


async def test_a_card_whose_details_fail_keeps_its_state():
    async with running() as (cluster, _):
        await problems_of(cluster)
        cluster.term.publisher.index.gateway_urls = raises
        await cluster.leader.create(service("crash", "crash", 80))
        await asyncio.sleep(3)
        (update,) = [each async for each in cluster.term.overview(EVERYTHING)]
        statuses = {card.ref.name: card.status for card in update.cards}
        assert statuses["crash"] == "CrashLoopBackOff (the check of its details has failed with KeyError)"
        assert statuses["n1"]


async def test_a_crash_of_the_publisher_does_not_read_as_a_lost_leadership():
    async with running() as (cluster, sources):
        publisher = OverviewPublisher(sources, MastersInfo("m1"), cluster.objects, ClusterHistory(0))
        publisher.index.follow = fails
        task = asyncio.create_task(publisher.run())
        with pytest.raises(InternalError, match="the overview has crashed with KeyError"):
            await anext(overview(publisher, EVERYTHING))
        assert isinstance(task.exception(), KeyError)
        (report,) = (await take_survey(publisher, mutes=())).reports.values()
        assert report.text.startswith("The check of the cluster's problems has failed")


@pytest.mark.parametrize(
    ("advise", "text"), [(fails, "has failed with KeyError."), (hangs, "has not finished within 15 s.")]
)
async def test_an_explanation_keeps_its_other_steps(advise, text):
    async with running() as (cluster, sources):
        pending = samples.pod("pending", app="crash")
        pending.spec.nodeSelector["no"] = "node"
        await cluster.leader.create(pending, service("crash", "crash", 80), site("crash"))
        await asyncio.sleep(15)
        assert not (await cluster.objects.get(POD, "default", "pending")).spec.nodeName
        await problems_of(cluster)
        chain = RouteChain(cluster.objects, sources, CallerPermissions(), advise)
        steps = (await chain.explain(await cluster.objects.get(POD, "default", "pending"))).steps
        assert [step.text for step in steps] == ["It has no node.", f"The check of its causes {text}"]


async def test_a_dead_sign_in_provider_is_a_problem_even_if_no_route_needs_it():
    answers = [""]

    async def sign_in_problem():
        return answers[-1]

    async with running(sign_in_problem=sign_in_problem) as (cluster, _):
        assert "sign-in/provider" not in await problems_of(cluster)
        answers.append("https://id.example did not answer")
        await asyncio.sleep(35)
        text = (await problems_of(cluster))["sign-in/provider"]
        assert text.endswith("nobody can sign in with it: https://id.example did not answer.")
