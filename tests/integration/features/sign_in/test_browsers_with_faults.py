"""The published dashboard and a protected HTTPRoute, while masters die and the cluster's authority changes."""

import pytest
from playwright.async_api import expect

from orchestra.objects.kinds import CONFIG_MAP
from scripts.dashboard.browser import PROGRAM
from tests.integration.features.dashboard.visits import button, card
from tests.integration.features.sign_in.published import expect_text, log_in, published_site
from tests.needs import needs
from tests.waiting import until

pytestmark = [pytest.mark.exhaustive, needs(PROGRAM, "haproxy", "node")]


def gateway_objects(port):
    group = {"apiVersion": "gateway.networking.k8s.io/v1"}
    tls = {"certificateRefs": [{"name": "photos-tls"}]}
    listener = {"name": "https", "port": 443, "protocol": "HTTPS", "hostname": "photos.home.arpa", "tls": tls}
    gateway = {
        "kind": "Gateway",
        "metadata": {"name": "home", "annotations": {"orchestra.dev/certificate": "auto"}},
        "spec": {"gatewayClassName": "orchestra", "listeners": [listener]},
    }
    route = {
        "kind": "HTTPRoute",
        "metadata": {"name": "photos", "annotations": {"orchestra.dev/sign-in": "any"}},
        "spec": {
            "parentRefs": [{"name": "home"}],
            "rules": [{"backendRefs": [{"name": "web", "port": port}]}],
        },
    }
    return group | gateway, group | route


async def test_sessions_outlast_masters_and_authorities(tmp_path):
    async with published_site(tmp_path, masters=3) as site, site.new_page() as ann, site.new_page() as other:
        cluster = site.cluster
        photos = site.url("photos")
        await site.run(f"sign-in enable {site.provider.enable_flags}")
        await site.run("create clusterrolebinding admins --clusterrole=cluster-admin --group=admins")
        await site.apply("default", *gateway_objects(await site.deploy_echo()))
        await site.until_status(other, photos, 302)

        # The master that has begun a sign-in need not be there when it ends.
        await site.open_provider_from_dashboard(ann)
        await expect_text(ann, "Test provider")
        leader = await cluster.leader()
        cluster.kill_machine(leader)
        await cluster.leader(but=leader.name)
        await log_in(ann, "ann")
        await expect(card(ann, "web")).to_be_visible()
        await cluster.restart(leader)

        async def authorities():
            return (await site.client.get(CONFIG_MAP, "kube-system", "kube-root-ca.crt")).data["ca.crt"]

        old = await authorities()
        for step in ("cluster rotate-authority", "cluster rotate-authority --finish"):
            await site.run(step)
            assert [await site.status_of(ann, site.dashboard) for _ in range(6)] == [200] * 6
        await until(authorities, lambda pem: old not in pem)
        await ann.reload()
        await expect(card(ann, "web")).to_be_visible()

        await ann.goto(photos)
        await expect_text(ann, "x-orchestra-user: ann@example.com")
        for master in cluster.masters.values():
            cluster.kill_machine(master)
        await ann.reload()
        await expect_text(ann, "x-orchestra-user: ann@example.com")
        assert (await other.goto(photos)).status == 503
        for master in cluster.masters.values():
            await cluster.restart(master)
        await cluster.leader()

        await site.until_status(ann, site.dashboard, 200)
        await ann.goto(site.dashboard)
        await expect(button(ann, "Sign out")).to_be_visible()
        await site.run("sign-in disable")
        await expect_text(ann, "sign-in provider was removed")
        await site.until_status(ann, photos, 500)
        assert "unpublished" in await site.run("dashboard unpublish")
        await site.until_status(ann, site.dashboard, 404)
