"""The overview names the masters that cannot evaluate CEL."""

from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import insight_v1_pb2 as pb
from tests.unit.control.insight.test_failed_checks import EVERYTHING, running


async def test_each_master_gets_the_remedy_for_what_it_lacks():
    async def reports():
        lacking = {"m1": [], "m2": ["cel-expr-python"], "m3": ["cel-expr-python", "google-re2"]}
        return [
            api.ActorsResponse(process=f"master/{name}", missing_cel_packages=packages)
            for name, packages in lacking.items()
        ]

    async with running(actor_trees=reports) as (cluster, _):
        (update,) = [each async for each in cluster.term.overview(EVERYTHING)]
    found = {each.id: each for each in update.summary.problems if each.id.endswith("/cel")}
    assert found.keys() == {"master/m2/cel", "master/m3/cel"}
    assert "Python 3.14 or older" in found["master/m2/cel"].remedy
    assert "64-bit Arm" in found["master/m3/cel"].remedy
    assert all(each.state != pb.BAD for each in found.values())
