"""Answers of webhooks that are malformed, huge or deep."""

import base64
import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestra.api.rest.status import failure_status
from orchestra.apiserver.admission.webhooks import reviews
from orchestra.apiserver.extension_client import ExtensionResponse, failure_message
from orchestra.base.errors import InternalError, NotFound
from orchestra.objects.kinds import CONFIG_MAP
from tests.unit.apiserver.admission.webhooks.helpers import config_map, install
from tests.webhook_servers import add, patch


def _patch_text(text):
    return {"patchType": "JSONPatch", "patch": base64.b64encode(text).decode()}


_DOUBLING = [add("/x", [[]] * 8), *({"op": "copy", "from": "/x", "path": "/x/-"} for _ in range(60))]
_NESTING = [
    add("/y", {}),
    {"op": "move", "from": "/x", "path": "/y/x"},
    {"op": "move", "from": "/y", "path": "/x"},
]
_BAD = {
    "no JSON": (ExtensionResponse(200, b"<html>"), "cannot read the answer"),
    "deep": (ExtensionResponse(200, b"[" * 100_000), "nested too deeply"),
    "many values": (ExtensionResponse(200, b"[" + b"[]," * 900_000), "more than 300000 values"),
    "no response": (ExtensionResponse(200, b"{}"), "response was absent"),
    "another uid": ({"uid": "x"}, "expected response.uid="),
    "wrong type": ({"allowed": "yes"}, "wrong type"),
    "no patch type": ({"patch": "W10="}, "but not response.patchType"),
    "no base64": ({"patch": "[]", "patchType": "JSONPatch"}, "not base64"),
    "deep patch": (_patch_text(b"[" * 100_000), "undecodable patch"),
    "doubling": (patch(*_DOUBLING), "does not apply"),
    "nesting": (patch(add("/x", {}), *_NESTING * 2000), "levels deep"),
    "missing path": (patch(add("/no/where", 1)), "does not apply"),
    "wrong value": (patch(add("/data", [1])), "does not apply: data"),
    "other kind": (patch(add("/kind", "Secret")), "apiVersion or kind"),
    "other namespace": (patch(add("/metadata/namespace", "kube-system")), "namespace"),
}


@pytest.mark.parametrize("case", _BAD)
async def test_a_bad_answer_refuses_the_write(objects, servers, case):
    answer, said = _BAD[case]
    await install(objects, servers, "Mutating", lambda _: answer)
    with pytest.raises(InternalError, match=said) as raised:
        await objects.create(config_map())
    assert '"checks"' in raised.value.message
    with pytest.raises(NotFound):
        await objects.get(CONFIG_MAP, "default", "a")


async def test_the_older_review_needs_no_uid_and_no_patch_type(objects, servers):
    response = patch(add("/data/k", "w")) | {"uid": None, "patchType": None}
    await install(objects, servers, "Mutating", lambda _: response, admissionReviewVersions=["v9", "v1beta1"])
    assert (await objects.create(config_map())).data == {"k": "w"}


_KEYS = st.sampled_from(
    "allowed status patch patchType warnings auditAnnotations code message reason details causes field".split()  # noqa: SIM905
)
_VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.text(st.characters(), max_size=4),
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(_KEYS, inner, max_size=4),
    max_leaves=12,
)


@given(st.dictionaries(_KEYS, _VALUES, max_size=5))
def test_any_response_is_a_verdict_or_a_bad_answer(response):
    try:
        verdict = reviews.decode_response(
            json.dumps({"response": response}).encode(), "h", "v1beta1", "", is_mutating=True
        )
    except reviews.InvalidResponse:
        return
    assert (verdict.refusal is None) == (response.get("allowed") is True)
    if verdict.refusal is not None:
        assert 400 <= failure_status(verdict.refusal).code < 600


def test_the_message_of_a_long_status_is_kept():
    body = json.dumps({"kind": "Status", "message": "why" * 2000}).encode()
    assert failure_message(ExtensionResponse(500, body)) == ("why" * 2000)[:2048]
