"""Every gRPC response fits a client with grpcio's default limit of 4 MiB, if that client follows the pages."""

import grpc
import pytest

from orchestra.pb import access_v1_pb2 as access
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import api_v1_pb2_grpc as api_calls
from orchestra.pb import core
from orchestra.pb import metrics_v1_pb2 as metrics
from tests.integration.access.secure_master import secure_master
from tests.integration.api_master import serving
from tests.unit.custom_resources.widgets import define, widget


async def pages_of_objects(address: str, request: api.ListRequest) -> list[int]:
    """Lists with a stock client, and returns the number of objects on each page."""
    counts = []
    async with grpc.aio.insecure_channel(address, [("grpc.enable_http_proxy", 0)]) as channel:
        while True:
            page = await api_calls.ObjectsStub(channel).List(request)
            counts.append(len(page.items))
            setattr(request, "continue", getattr(page.metadata, "continue"))
            if not getattr(request, "continue"):
                return counts


async def test_large_objects_come_in_pages_that_are_as_full_as_possible():
    async with serving() as master:
        for number in range(6):
            metadata = {"name": f"s{number}", "namespace": "default"}
            await master.client.create(core.Secret(metadata=metadata, data={"blob": bytes(1_000_000)}))
        assert await pages_of_objects(master.address, api.ListRequest(kind=api.SECRET)) == [4, 2]
        # A released program that uses Orchestra's client, and reads only one page, still gets all six.
        assert len(await master.client.list("secrets", limit=10)) == 6


@pytest.mark.exhaustive
async def test_a_page_is_measured_after_its_objects_have_become_structs(tmp_path):
    async with secure_master(tmp_path, "--insecure") as master:
        await define(master.owner)
        for number in range(24):
            # As a Struct, each of these numbers takes eleven bytes instead of two.
            made = widget(f"w{number}")
            made["spec"]["free"] = {"numbers": [1] * 19_000}
            made["metadata"]["namespace"] = "default"
            await master.owner.create(made)
        request = api.ListRequest(resource="widgets.example.com", as_struct=True)
        counts = await pages_of_objects(master.address, request)
        assert (len(counts), sum(counts)) == (2, 24)


async def test_other_lists_page_only_on_request(tmp_path):
    async with secure_master(tmp_path) as master:
        for name in ("a", "b", "c"):
            await master.owner.create(core.Node(metadata={"name": name}))
            await master.owner.create_user(name)
        admin = await master.user("admin", groups=["system:masters"])
        viewer = await master.user("viewer", "view")
        for method, request, field in (
            (master.stub(metrics, "Metrics", admin).Nodes, metrics.NodesRequest(), "nodes"),
            (master.stub(api, "Objects", admin).Kinds, api.KindsRequest(), "kinds"),
            (master.stub(access, "Access", admin).ListCredentials, access.ListCredentialsRequest(), "items"),
            (master.stub(access, "Reviews", viewer).Rules, access.RulesRequest(namespace="default"), "rules"),
        ):
            whole = await method(request)
            assert (len(getattr(whole, field)) > 2, whole.continue_token) == (True, "")
            request.limit, paged = 2, []
            while True:
                page = await method(request)
                assert 0 < len(getattr(page, field)) <= 2
                paged += getattr(page, field)
                request.continue_token = page.continue_token
                if not page.continue_token:
                    break
            assert paged == list(getattr(whole, field))

        for name in ("a", "b"):
            spec = {"containers": [{"name": "c", "image": "c"}]}
            await master.owner.create(core.Pod(metadata={"name": name, "namespace": "default"}, spec=spec))
        pods = master.stub(metrics, "Metrics", admin).Pods
        token = (await pods(metrics.PodsRequest(limit=1))).continue_token
        assert token
        assert not (await pods(metrics.PodsRequest(limit=1, continue_token=token))).continue_token
