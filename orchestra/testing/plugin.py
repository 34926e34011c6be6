"""The pytest plugin. Every run of pytest loads it, so it imports nothing until a test asks for a cluster."""

import sys
from collections.abc import Generator, Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from orchestra.testing.cluster import AsyncCluster, Cluster


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line(
        "markers",
        "orchestra(nodes=3, masters=1, ...): the arguments of the fixture's orchestra.testing.Cluster",
    )


def _marker(request: pytest.FixtureRequest) -> pytest.Mark:
    if sys.platform != "linux":
        pytest.fail("Orchestra's test clusters need Linux", pytrace=False)
    marker: pytest.Mark = request.node.get_closest_marker("orchestra", pytest.mark.orchestra.mark)
    return marker


@pytest.fixture
def orchestra_cluster(request: pytest.FixtureRequest) -> Iterator["Cluster"]:
    """A new cluster of three nodes. `@pytest.mark.orchestra(...)` has other arguments for it."""
    __tracebackhide__ = True
    marker = _marker(request)
    from orchestra.testing.cluster import Cluster

    with Cluster(*marker.args, **marker.kwargs) as cluster:
        yield cluster


@pytest.fixture
def orchestra_async_cluster(request: pytest.FixtureRequest) -> Iterator["AsyncCluster"]:
    """Like `orchestra_cluster`, for a test that runs under pytest-asyncio or anyio."""
    __tracebackhide__ = True
    marker = _marker(request)
    from orchestra.testing.cluster import AsyncCluster

    with AsyncCluster(*marker.args, **marker.kwargs) as cluster:
        yield cluster


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Adds the diagnosis of each running cluster to a failure, before the fixtures remove the cluster."""
    report = yield
    if report.failed and "orchestra.testing.cluster" in sys.modules:
        from orchestra.testing.cluster import RUNNING, diagnosis_of

        report.sections += [("Orchestra cluster", diagnosis_of(each)) for each in RUNNING]
    return report
