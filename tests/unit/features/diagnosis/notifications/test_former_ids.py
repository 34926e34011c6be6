"""The mutes and the incidents that 0.7.0 has stored keep their effect."""

import asyncio

import pytest

from orchestra.features.diagnosis.control.notifications.survey import take_survey
from orchestra.features.diagnosis.control.notifications.tracker import Incident, Tracker
from orchestra.features.diagnosis.model.notifications import Mute
from orchestra.objects.kinds import PERSISTENT_VOLUME
from orchestra.objects.problems.problem import ProblemKey
from orchestra.objects.volumes.failover_readiness import NO_FAILOVER
from orchestra.objects.volumes.versions import FAILURE
from tests.unit.control.controllers.storage.test_missing_data import claim_of_size
from tests.unit.features.diagnosis.route_checks.test_route_checks import running


@pytest.mark.parametrize(
    ("annotation", "old_id", "aspect"),
    [
        (NO_FAILOVER, "claim-default/data-cannot-fail-over", "failover"),
        (FAILURE, "node-n1-cannot-provide-claim-default/data", "unavailable"),
    ],
)
async def test_a_volumes_problem_is_known_by_its_former_id(annotation, old_id, aspect):
    key = ProblemKey("default", f"persistentvolumeclaim/data/{aspect}")
    async with running() as cluster:
        await cluster.objects.create(claim_of_size("1Gi"))
        await asyncio.sleep(15)
        (volume,) = (await cluster.objects.list(PERSISTENT_VOLUME)).items
        await cluster.objects.mutate(
            PERSISTENT_VOLUME,
            "",
            volume.metadata.name,
            lambda it: it.metadata.annotations.update({annotation: "3 reasons"}),
        )
        await asyncio.sleep(0)
        survey = await take_survey(cluster.term.publisher, ())
        for pattern in (old_id, "*claim-default*", key.id):
            assert key not in (await take_survey(cluster.term.publisher, [Mute("*", pattern, 0)])).reports
        tracker = Tracker([(ProblemKey("", old_id), Incident(survey.reports[key], began=1))])
        tracker.rename(survey.renamed())
        assert list(tracker.incidents) == [key]
