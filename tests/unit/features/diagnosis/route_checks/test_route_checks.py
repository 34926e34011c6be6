"""The overview and the explanations name each way in which a site is down, and raise no false alarm."""

import asyncio
import json
import time
from contextlib import asynccontextmanager
from datetime import UTC, datetime

import pytest

from orchestra.base.errors import BadRequest, NotFound
from orchestra.features.diagnosis.control.history.storage import ClusterHistory
from orchestra.features.diagnosis.control.route_checks.selectors import may_select_role
from orchestra.features.diagnosis.control.route_checks.target_ports import unknown_name
from orchestra.features.diagnosis.control.service import InsightLeader
from orchestra.features.diagnosis.control.sources import InsightSources, MastersInfo
from orchestra.objects.codec.content import content_of, encoded_content
from orchestra.objects.kinds import INGRESS_CLASS, POD, SERVICE, STATEFUL_SET
from orchestra.objects.manifests import load_documents
from orchestra.objects.network.dns_service import dns_service
from orchestra.objects.network.gateways import GROUP
from orchestra.pb import core, discovery, networking
from orchestra.pb import insight_v1_pb2 as pb
from orchestra.pb import routes_v1_pb2 as routes
from orchestra.security.access.calls import CALLER, Caller
from tests.unit.features.ingress.control.certificates.test_issuer import definition
from tests.unit.features.ingress.control.leader import ingress, leading
from tests.unit.features.ingress.control.tls import pair, secret
from tests.unit.store import samples
from tests.waiting import until

# Longer than every grace period of the checks.
SETTLE_SECONDS = 15
SITE_KINDS = "Ingress", "Service", "Gateway", "HTTPRoute"


class Restricted(Caller):
    """May do everything in one namespace, except with some resources."""

    def __init__(self, namespace, *without):
        self._namespace, self._without = namespace, without

    async def may(self, asked):
        return asked.namespace == self._namespace and asked.resource not in self._without


class Cluster:
    def __init__(self, leader, agent, term):
        self.leader, self.agent, self.term, self.objects = leader, agent, term, leader.objects

    async def pod(self, name, *sockets, ports=(), waiting="", **labels):
        """Creates a pod that has just started. It is ready unless its container waits for a reason."""
        made = samples.pod(name, **(labels or {"app": name}))
        made.spec.nodeName = "n1"
        made.spec.containers[0].ports.extend(core.ContainerPort(**each) for each in ports)
        made = await self.objects.create(made)
        self.agent.sockets[made.metadata.uid] = sockets

        def report(pod):
            pod.status.phase, pod.status.podIP = "Running", f"10.42.0.{len(self.agent.sockets) + 1}"
            del pod.status.conditions[:]
            pod.status.conditions.add(type="Ready", status=str(not waiting))
            status = pod.status.containerStatuses.add(name=pod.spec.containers[0].name, ready=not waiting)
            if waiting:
                status.state.waiting.reason = waiting
                status.lastState.terminated.exitCode = 7
            else:
                status.state.running.startedAt.seconds = int(time.time())

        await self.objects.mutate(POD, "default", name, report, subresource="status")

    async def custom(self, kind, name, namespace="default", **spec):
        """Creates an object of the Gateway API."""
        made = (await until(lambda: self.objects.kinds.in_group(GROUP, kind))).new()
        made.apiVersion, made.metadata.namespace, made.metadata.name = f"{GROUP}/v1", namespace, name
        made.content = encoded_content({"spec": spec})
        await self.leader.create(made)

    async def problems(self, namespace="", **fields):
        """Returns the state and the text of each problem of a site, by its name."""
        (update,) = [it async for it in self.term.overview(pb.OverviewRequest(namespace=namespace, **fields))]
        sites = (each for each in update.summary.problems if each.subject.kind in SITE_KINDS)
        return {each.subject.name: f"{pb.State.Name(each.state)} {each.text} {each.remedy}" for each in sites}

    async def why(self, kind, name, group=""):
        return (await self.term.why(pb.Ref(group=group, kind=kind, namespace="default", name=name))).steps

    async def chain(self, url):
        steps = (await self.term.why_url(url)).steps
        return [f"{step.container or step.ref.name} {pb.State.Name(step.state)}" for step in steps]


@asynccontextmanager
async def running(**masters):
    async with leading() as leader:
        agent = await leader.join("n1")
        plane = leader.runner.control_plane
        sources = InsightSources(plane.hub, plane.controllers.context.selections, lambda: plane.edge.actor)
        term = InsightLeader(leader.objects, sources, ClusterHistory(0), MastersInfo("m1", **masters), None)
        task = asyncio.create_task(term.publisher.run())
        yield Cluster(leader, agent, term)
        assert not task.done()
        task.cancel()
        await asyncio.wait([task])


def service(name, app, *targets, **spec):
    made = core.Service(metadata={"namespace": "default", "name": name}, spec=spec)
    if app:
        made.spec.selector["app"] = app
    for number, target in enumerate(targets):
        value = {"type": 1, "strVal": target} if isinstance(target, str) else {"intVal": target}
        made.spec.ports.add(name=f"p{number}", port=80 + number, targetPort=value)
    return made


def site(name, backend="", **more):
    return ingress(name, f"{name}.org/ {backend or name}", **more)


def policy(name, app, *ingress_rules):
    spec = {"podSelector": {"matchLabels": {"app": app}}, "ingress": ingress_rules}
    return networking.NetworkPolicy(metadata={"namespace": "default", "name": name}, spec=spec)


def defined(kind, plural, scope):
    return load_documents(json.dumps(definition(kind, plural, scope)).encode(), "definition").objects[0].obj


def workload(name, replicas, **annotations):
    made = samples.deployment(name)
    made.spec.replicas = replicas
    made.spec.selector.matchLabels["app"] = made.spec.template.metadata.labels["app"] = name
    made.metadata.annotations.update(annotations)
    return made


async def test_each_fault_is_named_alike_by_the_overview_and_the_explanation():
    async with running() as cluster:
        await cluster.pod("web", "0.0.0.0:8080", ports=[{"name": "http", "containerPort": 8000}])
        await cluster.pod("local", "127.0.0.1:8080")
        await cluster.pod("six", ":::8080")
        await cluster.pod("crash", waiting="CrashLoopBackOff")
        await cluster.pod("closed", "0.0.0.0:8080")
        await cluster.leader.create(
            service("web", "web", 8080),
            *(each for name in ("local", "six", "crash", "closed") for each in (service(name, name, 8080), site(name))),
            service("declared", "web", "http"), site("declared"),
            service("number", "web", 9000), site("number"),
            service("name", "web", "https"), site("name"),
            service("nobody", "nobody", 80), site("nobody"),
            service("manual", "", 80), site("manual"),
            workload("zero", 0), service("zero", "zero", 80), site("zero"),
            service("unrouted", "web", 9000), service("partly", "web", 8080, 9090),
            site("misspelt", "wbe"), site("port", "web:8081"), site("target", "web:8080"),
            site("keyless", "web", tls={"absent": ["keyless.org"]}),
            secret("old", *pair("old.org", ends=datetime(1991, 1, 1, tzinfo=UTC))),
            site("old", "web", tls={"old": ["old.org"]}),
            secret("other", *pair("other.org")), site("wrong", "web", tls={"other": ["wrong.org"]}),
            site("unlisted", "web", tls={"other": []}),
            site("guarded", "web", enable_modsecurity="true"),
            site("login", "web", auth_url="http://nobody.default.svc/"),
            site("first", "web"), ingress("second", "first.org/ web"),
            policy("deny", "closed", {"from": [{"podSelector": {"matchLabels": {"app": "traefik"}}}]}),
        )  # fmt: skip
        await asyncio.sleep(SETTLE_SECONDS)
        causes = {
            "local": "listens there only on 127.0.0.1",
            "six": "listens there only on ::,",
            "crash": "None of its pods is ready (CrashLoopBackOff)",
            "closed": "No rule of the NetworkPolicy deny lets the proxy reach port 8080",
            "declared": "targetPort http, which is 8000, but nothing listens there",
            "number": "targetPort 9000, but nothing listens there in the pod web. That pod listens on 8080.",
            "name": 'targetPort "https", but no container of its pods has a TCP port of that name',
            "nobody": "No pod has the labels `app=nobody`",
            "manual": "no EndpointSlice has a ready endpoint",
            "zero": "The Deployment zero is scaled to zero",
            "misspelt": "It does not exist.",
            "port": "It has no TCP port 8081, only 80 (p0).",
            "keyless": 'The Secret "absent" does not exist',
            "old": "has expired",
            "wrong": "is not valid for wrong.org",
            "unlisted": "is valid for none of the hosts",
            "guarded": "cannot enforce the annotation",
            "login": "No pod has the labels `app=nobody`",
            "second": "belongs to the older Ingress default/first",
            "unrouted": "targetPort 9000",
            "partly": "targetPort 9090",
        }
        problems = await cluster.problems(problems=200)
        assert problems.keys() == causes.keys()
        for name, cause in causes.items():
            is_service = name in ("unrouted", "partly")
            steps = await (
                cluster.why("Service", name)
                if is_service
                else cluster.why("Ingress", name, "networking.k8s.io")
            )
            state = "BUSY" if name in ("zero", "partly") else "BAD"
            assert (problems[name].split()[0], pb.State.Name(steps[0].state)) == (state, state), name
            assert cause in problems[name]
            assert any(cause in step.text for step in steps)
        assert "The NetworkPolicy deny admits the pods of Traefik" in problems["closed"]
        assert '{"port":80,"targetPort":8080}' in problems["number"]
        assert await cluster.chain("crash.org") == ["crash BAD", "crash BAD", "crash BAD", "c BAD"]
        first, *others = await cluster.why("Pod", "local")
        assert (first.state, others[0].ref.kind, others[-1].log) == (pb.BAD, "Ingress", "current")


async def test_what_works_or_belongs_to_others_raises_no_alarm():
    async with running() as cluster:
        await cluster.pod("web", "0.0.0.0:8080")
        await cluster.pod("own", "10.42.0.3:8080")
        await cluster.pod("open", "0.0.0.0:8080")
        await cluster.pod("unknown")
        del cluster.agent.sockets[(await cluster.objects.get(POD, "default", "unknown")).metadata.uid]
        endpoints = discovery.EndpointSlice(
            metadata={"namespace": "default", "name": "manual", "labels": {"kubernetes.io/service-name": "manual"}},
            addressType="IPv4", ports=[{"name": "p0", "port": 80}], endpoints=[{"addresses": ["192.0.2.99"]}],
        )  # fmt: skip
        foreign = site("foreign", "absent")
        foreign.spec.ingressClassName = "other"
        peer = {
            "namespaceSelector": {},
            "podSelector": {"matchLabels": {"app.kubernetes.io/name": "orchestra-proxy"}},
        }
        asleep = {"orchestra.dev/sleep-after": "10m", "orchestra.dev/asleep": "1"}
        await cluster.leader.create(
            *(each for name in ("web", "own", "open", "unknown") for each in (service(name, name, 8080), site(name))),
            policy("deny", "open"), policy("allow", "open", {"from": [peer]}),
            service("manual", "", 80), endpoints, site("manual"), service("empty", "", 80),
            service("outside", "", type="ExternalName", externalName="example.org"), site("outside"),
            workload("asleep", 0, **asleep), service("asleep", "asleep", 80), site("asleep"),
            workload("zero", 0), service("zero", "zero", 80),
            service("headless", "web", 1234, clusterIP="None"),
            INGRESS_CLASS.message(metadata={"name": "other"}, spec={"controller": "example.org/other"}), foreign,
            site("moved", "absent", permanent_redirect="https://example.org"),
            site("tuned", "web", proxy_buffering_unknown="on"),
        )  # fmt: skip
        await asyncio.sleep(SETTLE_SECONDS)
        assert await cluster.problems() == {}
        assert await cluster.chain("web.org") == ["web WELL", "web WELL"]
        assert await cluster.chain("asleep.org") == ["asleep WELL", "asleep IDLE"]
        await cluster.leader.create(dns_service(4, ""))
        dns = await cluster.term.why(pb.Ref(kind="Service", namespace="kube-system", name="kube-dns"))
        assert dns.steps[0].state == pb.WELL
        assert "is unknown" in (await cluster.why("Service", "unknown"))[0].text

        # A rollout's new pod gets a moment before it has to listen.
        await cluster.pod("web-2", app="web")
        await asyncio.sleep(3)
        assert await cluster.problems() == {}
        await asyncio.sleep(SETTLE_SECONDS)
        assert "web-2 (1 of the 2 pods that were checked)" in (await cluster.problems())["web"]


async def test_a_watched_overview_follows_the_proxy_and_a_repair():
    async with running() as cluster:
        await cluster.pod("web", "0.0.0.0:8080")
        await cluster.leader.create(service("web", "web", 9000), site("web"))
        summaries = []

        async def watch():
            async for update in cluster.term.overview(pb.OverviewRequest(watch=True)):
                if update.HasField("summary"):
                    summaries.append(update.summary)

        async def said():
            await asyncio.sleep(SETTLE_SECONDS)
            return summaries[-1].bad_sites, " ".join(
                each.text for each in summaries[-1].problems if each.subject.namespace
            )

        def repair(found):
            found.spec.ports[0].targetPort.intVal = 8080

        watching = asyncio.create_task(watch())
        assert (await said())[0] == 1
        await cluster.objects.mutate(SERVICE, "default", "web", repair)
        assert await said() == (0, "")
        ports = {"nodes/80": 80, "nodes/443": 443}
        for report, text in (
            (
                routes.ProxyReport(problem="HAProxy is missing"),
                "No node serves Ingresses: on node n1: HAProxy is missing.",
            ),
            (
                routes.ProxyReport(ports=ports, refused={"Ingress/default/web": "no"}),
                "The proxy answers 500 for a rule that it cannot serve: no.",
            ),
        ):
            cluster.agent.report = report
            cluster.agent.send_report()
            assert await said() == (1, text)
        watching.cancel()
        await asyncio.wait([watching])


async def test_a_url_leads_to_the_rule_that_gets_it():
    async with running() as cluster:
        await cluster.pod("web", "0.0.0.0:8080")
        await cluster.leader.create(
            service("web", "web", 8080),
            ingress("shop", "shop.org/ web", "shop.org/api lost"),
            ingress("health", "shop.org/api/health web Exact"),
            ingress("wild", "*.shop.org/a web"),
        )
        await asyncio.sleep(SETTLE_SECONDS)
        assert await cluster.chain("https://SHOP.org.:8443/apis?x=1") == ["shop WELL", "web WELL"]
        assert await cluster.chain("shop.org/api/v1") == ["shop BAD", "lost BAD"]
        assert await cluster.chain("shop.org/api/health") == ["health WELL", "web WELL"]
        assert await cluster.chain("shop.org") == [
            "shop BAD",
            "lost BAD",
            "web WELL",
            "health WELL",
            "web WELL",
        ]
        assert await cluster.chain("x.shop.org/a") == ["wild WELL", "web WELL"]
        assert await cluster.chain("x.shop.org/b") == ["wild BAD"]
        with pytest.raises(NotFound):
            await cluster.chain("y.x.shop.org")
        for url in ("", "http://", "http://[", "a" * 5000, "a..b"):
            with pytest.raises(BadRequest):
                await cluster.chain(url)


async def test_the_explanation_covers_what_annotations_do_to_requests():
    async with running() as cluster:
        await cluster.pod("web", "0.0.0.0:8080")
        sign_in = service("sso", "sso", 8080)
        sign_in.metadata.namespace = "auth"
        await cluster.leader.create(
            core.Namespace(metadata={"name": "auth"}),
            sign_in,
            service("web", "web", 8080),
            site("office", "web", allowlist_source_range="10.0.0.0/8", from_to_www_redirect="true"),
            site("private", "web", auth_url="http://sso.auth.svc.cluster.local/check"),
            site("typo", "web", auth_type="basic", auth_secret="absent"),
            site("failing", "web"),
        )
        cluster.agent.route_report.rates.add(route="Ingress/default/failing", by_status_class=[0, 1, 0, 0, 3])
        await asyncio.sleep(SETTLE_SECONDS)

        async def texts(url):
            return [step.text for step in (await cluster.term.why_url(url)).steps]

        assert await cluster.chain("www.office.org/a") == ["office WELL"]
        assert (await texts("office.org"))[0].endswith(" Access to it is subject to allowlist-source-range.")
        assert (await texts("typo.org"))[0].startswith(
            "It is refused, so its paths respond with 503. The ann"
        )
        assert (await texts("failing.org"))[0].endswith("minute, 75% of its requests got a status 5xx.")
        assert await cluster.chain("private.org") == ["private BAD", "sso BAD", "web WELL"]
        assert (
            "private.org is authenticated by the Service sso in auth."
            in (await cluster.problems())["private"]
        )

        CALLER.set(Restricted("default"))
        assert (await texts("private.org"))[1:-1] == [
            "private.org is authenticated by it. It has a fault. To see the cause, you need the right to list "
            "services in the namespace auth."
        ]
        CALLER.set(Caller())


async def test_a_star_ends_a_prefix_only_where_the_proxy_takes_it_so():
    async with running() as cluster:
        await cluster.pod("web", "0.0.0.0:8080")
        await cluster.leader.create(
            service("web", "web", 8080),
            ingress("literal", "literal.org/* web Prefix"),
            ingress("cloud", "cloud.org/* web ImplementationSpecific"),
        )
        await asyncio.sleep(SETTLE_SECONDS)
        agent = cluster.leader.agents[0]
        assert [agent.decide(f"http://{name}.org/a") for name in ("literal", "cloud")] == [404, "web:80"]
        assert await cluster.chain("literal.org/a") == ["literal BAD"]
        assert await cluster.chain("cloud.org/a") == ["cloud WELL", "web WELL"]


async def test_a_caller_learns_only_what_it_may_list():
    async with running() as cluster:
        await cluster.pod("web", "0.0.0.0:8080")
        await cluster.leader.create(service("web", "web", 9000), site("web"))
        await asyncio.sleep(SETTLE_SECONDS)

        CALLER.set(Restricted("default"))
        assert "listens on 8080" in (await cluster.problems("default"))["web"]
        assert await cluster.problems() == {}

        CALLER.set(Restricted("default", "pods"))
        hidden = "It has a fault. To see the cause, you need the right to list pods in the namespace default."
        remedy = "To see more, you need the right to list pods in the namespace default."
        assert await cluster.problems("default") == {"web": f"BAD It has a fault. {remedy}"}
        _, last = (await cluster.term.why_url("web.org")).steps
        assert (last.text, list(last.advice)) == (f"web.org leads to it. {hidden}", [])

        CALLER.set(Restricted("other"))
        assert await cluster.problems("default") == {}
        with pytest.raises(NotFound):
            await cluster.chain("web.org")
        CALLER.set(Caller())


async def test_routes_and_a_gateway_whose_certificate_expires_while_nothing_changes():
    async def programmed():
        gateway = await cluster.objects.get(cluster.objects.kinds.in_group(GROUP, "Gateway"), "default", "g")
        return {each["type"]: each["status"] for each in content_of(gateway)["status"]["conditions"]}[
            "Programmed"
        ]

    async def route(name, host="", section="http", gateway="g", kind="Gateway", **backend):
        parents = [{"kind": kind, "name": gateway, "sectionName": section}]
        rules = [{"backendRefs": [{"name": "web", "port": 80, **backend}]}]
        await cluster.custom(
            "HTTPRoute", name, parentRefs=parents, hostnames=[host or f"{name}.org"], rules=rules
        )

    async with running() as cluster:
        await cluster.pod("web", "0.0.0.0:8080")
        ends = datetime.fromtimestamp(time.time() + 120, UTC)
        await cluster.leader.create(
            defined("GatewayClass", "gatewayclasses", "Cluster"),
            defined("Gateway", "gateways", "Namespaced"),
            defined("HTTPRoute", "httproutes", "Namespaced"),
            defined("ListenerSet", "listenersets", "Namespaced"),
            service("web", "web", 8080),
            secret("tls", *pair("secure.org", ends=ends)),
        )
        listeners = [
            {"name": "http", "port": 80, "protocol": "HTTP"},
            {
                "name": "https",
                "port": 443,
                "protocol": "HTTPS",
                "tls": {"certificateRefs": [{"name": "tls"}]},
            },
        ]
        await cluster.custom("Gateway", "g", gatewayClassName="orchestra", listeners=listeners)
        await route("plain")
        await route("secure", section="https")
        await route("uncovered", section="https")
        await route("orphan", gateway="gone")
        for name, parent in (("unallowed", "g"), ("parentless", "gone")):
            await cluster.custom("ListenerSet", name, parentRef={"name": parent}, listeners=listeners)
            await route(name, gateway=name, kind="ListenerSet")
        await route("section", section="none")
        await route("port", port=81)
        await route("ungranted", namespace="kube-system")
        await route("second", "plain.org")
        await cluster.custom("HTTPRoute", "malformed", parentRefs=5)
        await asyncio.sleep(SETTLE_SECONDS)
        causes = {
            "uncovered": "is not valid for uncovered.org",
            "orphan": "No Gateway default/gone has accepted it",
            "unallowed": "spec.allowedListeners does not allow ListenerSets",
            "parentless": "There is no Gateway default/gone",
            "section": 'no listener with the name "none"',
            "port": "It has no TCP port 81",
            "ungranted": "No ReferenceGrant",
            "second": "the older HTTPRoute/default/plain has some of its matches",
            "malformed": "does not have the form",
        }
        problems = await cluster.problems()
        assert problems.pop("g").startswith("BUSY Its certificate in the Secret default/tls expires in")
        assert problems.keys() == causes.keys()
        assert all(causes[name] in text and text.startswith("BAD") for name, text in problems.items()), (
            problems
        )
        assert await cluster.chain("secure.org") == ["secure WELL", "web WELL"]
        assert await cluster.chain("ungranted.org") == ["ungranted BAD"]
        assert await programmed() == "True"

        await asyncio.sleep(120)
        assert await programmed() == "False"
        problems = await cluster.problems()
        assert ("has expired" in problems["g"], "has expired" in problems["secure"], "plain" in problems) == (
            True,
            True,
            False,
        )
        CALLER.set(Restricted("default", "gateways"))
        assert "the right to list gateways" in (await cluster.problems("default"))["secure"]
        CALLER.set(Caller())


def test_the_advice_for_a_wrong_target_port_considers_the_ports_of_sidecars():
    pod = core.Pod()
    pod.spec.initContainers.add(name="setup").ports.add(containerPort=9000)
    pod.spec.initContainers.add(name="proxy", restartPolicy="Always").ports.add(containerPort=4180)
    broken = service("web", "web", "http")
    assert unknown_name(broken, broken.spec.ports[0], pod).advice == "Set the targetPort to 4180."


async def test_an_application_is_red_while_its_service_cannot_answer():
    async with running() as cluster:
        await cluster.pod("web", "0.0.0.0:8080")
        await cluster.pod("fine", "0.0.0.0:8080")
        await cluster.leader.create(service("front", "web", 9000), service("fine", "fine", 8080))

        async def seen():
            await asyncio.sleep(SETTLE_SECONDS)
            request = pb.OverviewRequest(namespace="default", applications={"limit": 9})
            (update,) = [it async for it in cluster.term.overview(request)]
            assert not update.summary.bad_routes
            subjects = [each.subject.name for each in update.summary.problems if each.subject.namespace]
            return [card.ref.name for card in update.cards if card.state != pb.WELL], subjects

        assert await seen() == (["web"], ["front"])
        token = CALLER.set(Restricted("default", "services"))
        assert await seen() == (["web"], ["web"])
        CALLER.reset(token)
        await cluster.objects.delete(SERVICE, "default", "front")
        assert await seen() == ([], [])


async def test_a_wrong_selector_names_the_workload_that_was_meant():
    async with running() as cluster:
        await cluster.leader.create(
            workload("shop", 0), service("shop", "store", 80),
            workload("blog", 0), service("typo", "bolg", 80),
            workload("wiki", 0), service("wiki", "", 80),
            workload("mail", 0), service("key", "", 80, selector={"name": "mail"}),
            workload("api-v1", 0), service("blue", "api-v1", 80), service("green", "api-v2", 80),
            workload("worker2", 0), service("worker1", "worker1", 80),
            workload("lb", 0), service("db", "db", 80),
        )  # fmt: skip
        await asyncio.sleep(SETTLE_SECONDS)
        problems = await cluster.problems()
        for name, meant in {"shop": "shop", "typo": "blog", "wiki": "wiki", "key": "mail"}.items():
            assert problems[name].startswith("BAD")
            assert f"The pods of the Deployment {meant} have" in problems[name]
        assert '{"selector":{"name":null,"app":"mail"}}' in problems["key"]
        for name in ("green", "worker1", "db"):
            assert problems[name].startswith("BUSY No pod has the labels")


async def test_the_summary_counts_the_problems_that_it_leaves_out():
    async with running() as cluster:
        for number in range(9):
            await cluster.pod(f"crash-{number}", waiting="CrashLoopBackOff")
        await cluster.leader.create(*(site(f"lost-{number}") for number in range(23)))
        await asyncio.sleep(SETTLE_SECONDS)
        CALLER.set(Restricted("default"))
        for limit, listed in {0: 20, 3: 3, 200: 32}.items():
            request = pb.OverviewRequest(namespace="default", problems=limit)
            (summary,) = [it.summary async for it in cluster.term.overview(request)]
            assert (len(summary.problems), summary.more_problems) == (listed, 32 - listed)
            assert summary.bad_routes == {"Ingress": 23}


async def test_a_route_to_a_missing_service_is_not_blamed_on_a_neighbour():
    async with running() as cluster:
        for name in ("shop", "blog", "shop-admin-worker"):
            await cluster.pod(name, "0.0.0.0:80")
        await cluster.leader.create(
            service("shop", "shop", 80), site("shop"), site("shop-admin"),
            service("blog", "blog", 80), site("blog", "blog-svc"),
        )  # fmt: skip
        await asyncio.sleep(SETTLE_SECONDS)
        for name, state in {"shop": pb.WELL, "shop-admin-worker": pb.WELL, "blog": pb.BAD}.items():
            assert (await cluster.why("Pod", name))[0].state == state


def test_a_database_that_writes_its_own_endpoints_needs_no_selector():
    database = STATEFUL_SET.message(spec={"template": {"metadata": {"labels": {"app": "db"}}}})
    assert may_select_role(service("db", "", 5432), database)
    assert not may_select_role(service("db", "", 5432, selector={"name": "db"}), database)
