"""A dead webhook does not block the token that its own pod needs to start."""

from contextlib import nullcontext

import pytest

from orchestra.apiserver import authors
from orchestra.apiserver.admission.attributes import ObjectType
from orchestra.base.errors import InternalError
from orchestra.objects.kinds import SERVICE_ACCOUNT
from orchestra.pb import authentication
from tests.webhook_servers import EVERYTHING, Servers, configuration, dead, hook


@pytest.mark.parametrize(
    ("author", "namespace", "passes"),
    [
        (authors.node_author("n1"), "default", True),
        (authors.node_author("n1"), "kube-system", False),
        (authors.Author("me"), "default", False),
    ],
)
async def test_only_a_node_gets_a_token_and_only_beside_a_webhook(objects, author, namespace, passes):
    objects.remote.transport = Servers(h=dead)
    await objects.create(configuration("Validating", hook("h", EVERYTHING)))
    part, request = ObjectType("authentication.k8s.io/v1", "TokenRequest"), authentication.TokenRequest()
    with authors.writing_as(author), nullcontext() if passes else pytest.raises(InternalError):
        await objects.review_dispatcher.review_subresource(
            SERVICE_ACCOUNT, "token", namespace, "default", part, request
        )
    assert len(objects.remote.transport.calls) == 1
