"""What a list over REST has beyond the contract of all APIs: versions, tokens that age, and its selectors."""

from orchestra.apiserver.lists.continue_tokens import TOKEN_SECONDS
from tests.unit.store.samples import pod

PODS = "/api/v1/pods"


async def _names(rest, query: str) -> str:
    return "".join(
        each["metadata"]["name"] for each in (await rest.ask("GET", f"{PODS}?{query}")).json["items"]
    )


async def test_version_0_gets_the_whole_list(rest):
    for name in "ab":
        await rest.objects.create(pod(name))
    assert (await _names(rest, "limit=1"), await _names(rest, "limit=1&resourceVersion=0")) == ("a", "ab")


async def test_an_aged_token_gets_a_410_with_one_that_goes_on(rest):
    for name in "ab":
        await rest.objects.create(pod(name))
    token = (await rest.ask("GET", f"{PODS}?limit=1")).json["metadata"]["continue"]
    rest.objects.clock.advance(TOKEN_SECONDS + 1)
    status = (await rest.ask("GET", f"{PODS}?continue={token}")).json
    assert (status["code"], status["reason"]) == (410, "Expired")
    assert await _names(rest, f"continue={status['metadata']['continue']}") == "b"


async def test_a_version_in_the_future_gets_a_504_that_clients_know(rest):
    answer = await rest.ask("GET", f"{PODS}?resourceVersion=999999")
    assert (answer.json["code"], answer.response_header("retry-after")) == (504, "1")
    assert [each["reason"] for each in answer.json["details"]["causes"]] == ["ResourceVersionTooLarge"]


async def test_only_the_fields_of_kubernetes_select(rest):
    status = (await rest.ask("GET", f"{PODS}?fieldSelector=spec.priority%3D0")).json
    assert (status["code"], status["message"]) == (400, "field label not supported: spec.priority")
