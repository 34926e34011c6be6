"""A whole control plane on a store in memory, and agents that only keep their routes and report them served."""

import asyncio
import contextlib
import random
import re
from collections.abc import AsyncIterator
from urllib.parse import unquote

from orchestra.aio.supervisor import Supervisor
from orchestra.apiserver import ObjectStore
from orchestra.base.clock import SystemClock
from orchestra.base.errors import Unavailable
from orchestra.base.versions import REPORTED_VERSION
from orchestra.control.controllers.framework.settings import ControllerSettings
from orchestra.features.ingress.model.route_revisions import unguard_rules
from orchestra.master.tree.election import LeaderRunner
from orchestra.objects.kinds import EVENT, INGRESS, INGRESS_CLASS
from orchestra.objects.network.ranges import ClusterRanges, parse_pod_cidrs, parse_service_cidrs
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core, meta, networking
from orchestra.pb import routes_v1_pb2 as routes
from tests.memory_store import MemoryStore
from tests.unit.master.test_control_plane import Election
from tests.virtual_loop import UnsteadyClock
from tests.waiting import until


def ingress(name, *paths, namespace="default", tls=None, default="", **annotations):
    """Each path is "HOST/PATH SERVICE:PORT [TYPE]". tls: the hosts of each Secret. `_` in an annotation is `-`."""
    notes = {
        f"nginx.ingress.kubernetes.io/{key.replace('_', '-')}": text for key, text in annotations.items()
    }
    made = networking.Ingress(metadata=meta.ObjectMeta(namespace=namespace, name=name, annotations=notes))
    for line in paths:
        where, backend, *kind = line.split()
        host, slash, path = where.partition("/")
        made.spec.rules.add(host=host or None).ingressRuleValue.http.paths.add(
            path=slash + path, pathType=kind[0] if kind else "Prefix", backend=_backend(backend)
        )
    for secret, hosts in (tls or {}).items():
        made.spec.tls.add(secretName=secret or None, hosts=hosts)
    if default:
        made.spec.defaultBackend.CopyFrom(_backend(default))
    return made


def _backend(text):
    name, _, port = text.partition(":")
    wanted = {"number": int(port or 80)} if port.isdigit() or not port else {"name": port}
    return networking.IngressBackend(service={"name": name, "port": wanted})


def service(name, namespace="default", **port):
    ports = [core.ServicePort(**{"name": "http", "port": 80, **port})]
    return core.Service(metadata=meta.ObjectMeta(namespace=namespace, name=name), spec={"ports": ports})


def _in_python_syntax(pcre):
    unquoted = re.sub(r"\\Q(.*?)\\E", lambda found: re.escape(found[1]), pcre)
    return unquoted.replace("(?:(?i)", "(?i:")


def decide(hosts, url):
    """What the model does with a request, by the words of routes_v1.proto. hosts: by front, name and one_label."""
    rule = matching_rule(hosts, url)
    if rule is None:
        return 404
    if rule.backends:
        return f"{rule.backends[0].service}:{rule.backends[0].port}"
    return rule.redirect.status or rule.answer.status


def matching_rule(hosts, url):
    """The rule that gets a request, or None."""
    scheme, host, path = re.fullmatch(r"(\w+)://([^/]*)(.*)", url).groups()
    front = "nodes/443" if scheme == "https" else "nodes/80"
    for key in ((front, host, False), (front, f"*.{host.partition('.')[2]}", True), (front, "", False)):
        for rule in hosts[key].rules if key in hosts else ():
            kind, value = rule.path.type, rule.path.value
            if kind != routes.Match.PATTERN:
                value = unquote(value)
            if kind == routes.Match.PATTERN:
                matches = re.fullmatch(_in_python_syntax(value), path)
            elif rule.path.is_text:
                matches = path.startswith(value)
            else:
                matches = path == value or (kind == routes.Match.PREFIX and path.startswith(f"{value}/"))
            if matches:
                return rule
        if key in hosts and hosts[key].ends_search:
            break
    return None


class Agent:
    """orders: all that it has got about routes, as (what, removed). report: replaces the true one."""

    def __init__(self, name, address, version=REPORTED_VERSION, is_silent=False):
        self.register = wire.Register(name=name, instance=name, node_info={"kubeletVersion": version})
        self.register.addresses.add(type="InternalIP", address=address)
        self.fronts, self.hosts, self.certificates, self.orders = {}, {}, {}, []
        self.report, self.is_silent, self.is_synced = None, is_silent, False
        self._task = None
        # The ADDRESS:PORT of each listening socket, by the pod's uid.
        self.sockets = {}
        # What it answers when the leader asks for the rates of requests.
        self.route_report = wire.RouteReport()

    def connect(self, hub):
        self._up, self.is_synced, self._listed = asyncio.Queue(), False, []
        self._up.put_nowait(wire.AgentMessage(register=self.register))
        self._task = asyncio.create_task(self._run(hub))

    async def disconnect(self):
        self._up.put_nowait(None)
        await self._task

    def decide(self, url):
        return decide(self.hosts, url)

    def send_report(self):
        ports = {name: front.target_port or front.port for name, front in self.fronts.items()}
        report = self.report or routes.ProxyReport(ports=ports)
        if not self.is_silent:
            self._up.put_nowait(wire.AgentMessage(proxy_report=report.SerializeToString()))

    async def _requests(self):
        while (message := await self._up.get()) is not None:
            yield message

    async def _run(self, hub):
        is_pending = False
        with contextlib.suppress(Unavailable):
            async for message in hub.Session(self._requests(), None):
                if isinstance(message, wire.MasterMessage) and message.measure.sockets_of:
                    self._tell_sockets(hub, message.measure)
                if isinstance(message, wire.MasterMessage) and message.measure.HasField("routes"):
                    hub.usage_queries.answered(
                        wire.UsageReport(id=message.measure.id, routes=self.route_report)
                    )
                if not isinstance(message, bytes):
                    continue
                orders = wire.MasterMessage.FromString(message).orders
                self.is_synced |= orders.synced
                for order in orders.orders:
                    if order.object.routes_pending:
                        is_pending = not order.removed
                        self.orders.append(("pending", order.removed))
                    elif order.object.route:
                        self._take(routes.Piece.FromString(order.object.route), order.removed)
                if self._listed is not None and self.is_synced and not is_pending:
                    for held in (self.fronts, self.hosts, self.certificates):
                        for key in held.keys() - set(self._listed):
                            del held[key]
                            self.orders.append((key, True))
                    self._listed = None
                self.send_report()
                self._up.put_nowait(wire.AgentMessage(applied=wire.Applied(sequence=orders.sequence)))

    def _tell_sockets(self, hub, measure):
        report = wire.UsageReport(id=measure.id)
        for uid in self.sockets.keys() & set(measure.sockets_of):
            parts = (each.rpartition(":") for each in self.sockets[uid])
            report.sockets.add(uid=uid, listening=[{"address": it[0], "port": int(it[2])} for it in parts])
        hub.usage_queries.answered(report)

    def _take(self, entry, removed):
        unguard_rules(entry.host)
        kind = entry.WhichOneof("piece")
        value, held = getattr(entry, kind), getattr(self, f"{kind}s")
        key = (value.front, value.name, value.one_label) if kind == "host" else value.name
        self.orders.append((key, removed))
        if self._listed is not None:
            self._listed.append(key)
        if removed:
            held.pop(key, None)
            return
        held[key] = value
        named = value.certificate if kind == "host" else getattr(value, "default_certificate", "")
        assert not named or named in self.certificates, "a certificate comes before its use"


class Leader:
    """One master, which wins each election. Its agents connect in each term."""

    def __init__(self, acme=None):
        self.store = MemoryStore()
        self.objects = ObjectStore(self.store, clock=UnsteadyClock(SystemClock()), rng=random.Random(1))
        self.election, self.hub, self.agents = Election(self.store), None, []
        settings = ControllerSettings(default_objects=True)
        self.runner = LeaderRunner(
            self.election, self.objects, self, "m1", self.objects.clock, settings, acme=acme
        )

    def serve_agents(self, hub):
        self.hub = hub
        hub.start()
        for agent in self.agents:
            agent.connect(hub)

    def stop_agents(self):
        self.hub.stop()
        self.hub = None

    async def lead(self):
        self.term = await self.election.win()
        await until(lambda: self.hub)

    async def resign(self):
        self.term.ended.set()
        await until(lambda: self.runner.control_plane is None)

    async def join(self, name, **more):
        agent = Agent(name, f"192.0.2.{len(self.agents) + 1}", **more)
        self.agents.append(agent)
        agent.connect(self.hub)
        await until(lambda: agent.is_synced)
        return agent

    async def create(self, *objects):
        """Creates each a second after the one before, which makes it younger."""
        for each in objects:
            await self.objects.create(each)
            await asyncio.sleep(1)

    async def addresses(self, name, namespace="default"):
        return [
            each.ip or each.hostname
            for each in (await self.objects.get(INGRESS, namespace, name)).status.loadBalancer.ingress
        ]

    async def events(self, name, namespace="default"):
        """The events of an object, once all that is due has been told."""
        await asyncio.sleep(5)
        found = (await self.objects.list(EVENT, namespace)).items
        return [
            f"{each.reason}: {each.message}"
            for each in found
            if each.involvedObject.name == name
            for _ in range(each.count)
        ]


@contextlib.asynccontextmanager
async def leading(pool="", acme=None) -> AsyncIterator[Leader]:
    leader = Leader(acme)
    ranges = ClusterRanges(
        parse_pod_cidrs(["10.42.0.0/16"]), parse_service_cidrs(["10.43.0.0/16"]), "cluster.local", pool
    )
    await leader.objects.create(ranges.service_cidr())
    async with Supervisor("test") as tasks:
        tasks.start("definitions", leader.objects.crd_cache.run)
        tasks.start("leader", leader.runner.run)
        await leader.lead()
        await until(lambda: leader.runner.control_plane.informers.of(INGRESS_CLASS).list())
        yield leader
        plane = leader.runner.control_plane
        assert not [each for each in leader.runner.supervisor.status() if each.restarts]
        assert not plane.informers.of(INGRESS).status().handler_errors
        for agent in leader.agents:
            await agent.disconnect()
