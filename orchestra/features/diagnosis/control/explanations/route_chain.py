"""Explains why requests do or do not arrive: from a URL through its routing rules and Services to pods.

The checks themselves are in `route_checks/`. An "entry" is an `EntryPoint`.
"""

import difflib
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, cast

from orchestra.aio.time_slicing import yield_if_due
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import NotFound
from orchestra.control.agents.requests.usage import ANSWER_SECONDS
from orchestra.control.scheduling.formatting import abbreviated_list, count_text
from orchestra.features.diagnosis.control.addresses import selects
from orchestra.features.diagnosis.control.explanations.chain import (
    WHOLE_SECONDS,
    CauseChain,
    SchedulingAdvisor,
)
from orchestra.features.diagnosis.control.explanations.root_causes import RootCauses
from orchestra.features.diagnosis.control.formatting import command, did_you_mean
from orchestra.features.diagnosis.control.permissions import CallerPermissions
from orchestra.features.diagnosis.control.route_checks.entry_points import (
    EntryPoint,
    EntryPointChecks,
    is_entry_point,
)
from orchestra.features.diagnosis.control.route_checks.observations import Cause, Observation
from orchestra.features.diagnosis.control.route_checks.rules import (
    QueriedUrl,
    RouteRule,
    RuleBackend,
    RuleMatch,
    host_rank,
    match_rule,
    parse_url,
)
from orchestra.features.diagnosis.control.route_checks.services import ServiceChecks
from orchestra.features.diagnosis.control.route_checks.sockets import SocketCache
from orchestra.features.diagnosis.control.route_monitoring import current_rates
from orchestra.features.diagnosis.control.route_rates import RouteRates
from orchestra.features.diagnosis.control.sources import InsightSources
from orchestra.features.ingress.control.gateways.plans.inputs import TCP_ROUTE, UDP_ROUTE
from orchestra.features.ingress.model.annotations.access_logs import ROUTE_KINDS
from orchestra.objects import kinds
from orchestra.objects.kinds import ApiObject, kind_of
from orchestra.objects.kinds.families import WorkloadObject
from orchestra.objects.workloads.applications import ObjectName, application_of_pod
from orchestra.objects.workloads.pod_owners import WORKLOADS
from orchestra.pb import core
from orchestra.pb import insight_v1_pb2 as pb

# An explanation shows at most this many entries, backends of each entry, and observations of each object.
_SHOWN_MAX: Final = 6
# To suggest a similar name, a missing Service's name is compared with at most this many others.
_NAMES_COMPARED_MAX: Final = 200
# The listening sockets of a pod are cached for this long, so that one explanation normally fetches them once.
_SOCKETS_SECONDS: Final = 60.0
# A smaller share of responses with a status 5xx is not mentioned.
_ERROR_SHARE_MIN: Final = 0.1


class RouteChain(CauseChain):
    """Builds one explanation, of any object or of a URL."""

    def __init__(
        self,
        objects: ObjectStore,
        sources: InsightSources,
        permissions: CallerPermissions,
        advise: SchedulingAdvisor,
    ) -> None:
        super().__init__(objects, sources.hub.informers, permissions, advise)
        self._sockets = SocketCache(sources.hub, objects.clock)
        self._services = ServiceChecks(sources, self._sockets, self._now_ns)
        self._entries = EntryPointChecks(sources, self._now_ns, self._checks)
        # The Services whose pods have been explained already.
        self._explained_services: set[ObjectName] = set()
        self._hub = sources.hub
        self._root_causes = RootCauses(sources, self._sockets, permissions)
        # The nodes' request rates, which are fetched when they are first needed.
        self._rates: RouteRates | None = None

    async def explain(self, obj: ApiObject) -> pb.Explanation:
        """Returns the steps for an object. There are none if its kind has no explanation."""
        ref = ObjectName.of(obj).ref
        async with self._checking("its state", ref, depth=1, seconds=WHOLE_SECONDS):
            await self._explain_object(obj)
        return await self._completed()

    async def _completed(self) -> pb.Explanation:
        if self._steps:
            async with self._checking("its root causes", self._steps[0].ref, depth=1):
                return await self._root_causes.complete(self._steps)
        return pb.Explanation(steps=self._steps)

    async def _explain_object(self, obj: ApiObject) -> None:
        kind = kind_of(obj)
        if isinstance(obj, core.Service):
            await self._fetch_listening_ports([obj])
            observations = await self._services.check_service(obj)
            await self._explain_service(ObjectName.of(obj), observations, depth=0)
        elif is_entry_point(kind):
            entry = await self._entries.check(obj)
            await self._explain_entry(entry, entry.rules, depth=0)
        else:
            await super().explain(obj)
            if (
                kind in (kinds.POD, *WORKLOADS)
                and kind is not kinds.CRON_JOB
                and self._steps[0].state == pb.WELL
            ):
                await self._explain_routes_to(obj)

    async def explain_url(self, text: str) -> pb.Explanation:
        """Returns the steps for the rules that receive a URL's requests. Raises: BadRequest, NotFound."""
        url = parse_url(text)
        # Each entry for the host, with the rules that match the path.
        candidates: list[tuple[EntryPoint, list[tuple[RouteRule, RuleMatch]]]] = []
        async for entry in self._entries.check_all():
            matches = await _matching_rules(entry, url)
            if matches is not None and await self._may_list_entry(entry.name):
                candidates.append((entry, matches))
        if not candidates:
            raise NotFound(f'no Ingress or route that you may list has the host "{url.host}"')
        # The matching rule with the highest rank gets the request. But an uncertain match depends on
        # something that is not evaluated here. So show the best certain match, and all matches that rank as
        # high or higher, since any of them could be the one.
        certain = [match.rank for _, matches in candidates for _, match in matches if match.is_certain]
        best = max(certain, default=())
        chosen = [
            (entry, [rule for rule, match in matches if match.rank >= best]) for entry, matches in candidates
        ]
        for entry, rules in [each for each in chosen if each[1]][:_SHOWN_MAX]:
            async with self._checking("its backends", entry.name.ref, depth=1):
                await self._explain_entry(entry, rules, depth=0)
        if not self._steps:
            for entry, _ in candidates[:_SHOWN_MAX]:
                paths = abbreviated_list(list(dict.fromkeys(rule.path[:100] or "/" for rule in entry.rules)))
                text = f"None of its rules matches {url}, so the answer is 404. It has the paths {paths}."
                self._steps.append(pb.Step(ref=entry.name.ref, state=pb.BAD, text=text))
        return await self._completed()

    async def _may_list_entry(self, name: ObjectName) -> bool:
        # This is None if the API server has no such kind, as when its CRD is not installed.
        kind = self._objects.kinds.in_group(name.group, name.kind)
        return kind is not None and await self._permissions.may_list(kind, name.namespace)

    async def _fetch_listening_ports(self, services: Iterable[core.Service]) -> None:
        """Fetches from the nodes which ports the Services' pods listen on."""
        pods = set()
        for service in services:
            await yield_if_due(for_response=True)
            pods.update(await self._services.pods_to_probe(service))
        await self._sockets.refresh(pods, max_age_seconds=_SOCKETS_SECONDS, wait_seconds=ANSWER_SECONDS)

    async def _add_observations(
        self, name: ObjectName, observations: Sequence[Observation], depth: int, start: str
    ) -> pb.Step:
        """Adds the step for an object. `observations` are sorted worst first, and `start` begins the text."""
        state = observations[0].state if observations else pb.WELL
        step = pb.Step(depth=depth, ref=name.ref, state=state)
        step.is_warning = (
            state == pb.BUSY
            and observations[0].is_problem
            and observations[0].cause is not Cause.UNREADY_PODS
        )
        texts = [start]
        for each in observations[:_SHOWN_MAX]:
            # Each observation is reduced to the details that the caller may read.
            granted = {need for need in each.required_permissions if await self._permissions.has(need)}
            redacted = each.redacted(granted.__contains__)
            texts.append(redacted.text)
            advice = pb.Advice(text=redacted.advice, commands=[redacted.command] if redacted.command else [])
            if redacted.advice and advice not in step.advice:
                step.advice.append(advice)
        if len(observations) > _SHOWN_MAX and observations[_SHOWN_MAX].is_problem:
            texts.append("It has more problems than these.")
        step.text = " ".join(dict.fromkeys(filter(None, texts)))
        self._steps.append(step)
        return step

    async def _check_backends(
        self, entry: EntryPoint, rules: Sequence[RouteRule]
    ) -> list[tuple[RouteRule, RuleBackend, Observation]]:
        """Checks the backends of some rules. Returns each with its first rule, the worst backend first."""
        first_rules: dict[RuleBackend, RouteRule] = {}
        for rule in rules:
            await yield_if_due(for_response=True)
            for backend in rule.backends:
                first_rules.setdefault(backend, rule)
        services = (self._find(kinds.SERVICE, each.namespace, each.service) for each in first_rules)
        await self._fetch_listening_ports(each for each in services if each is not None)
        checked = [
            (rule, backend, await self._services.check_backend(backend, is_proxied=entry.is_ours))
            for backend, rule in first_rules.items()
        ]
        return sorted(checked, key=lambda each: each[2].rank)

    async def _explain_entry(self, entry: EntryPoint, rules: Sequence[RouteRule], depth: int) -> None:
        step = await self._add_observations(entry.name, entry.observations, depth, entry.summary)
        if step.state == pb.IDLE:
            # The observation is only a note, such as one about an ignored annotation.
            step.state = pb.WELL
        first_behind = len(self._steps)
        service_states = []
        for rule, backend, observation in (await self._check_backends(entry, rules))[:_SHOWN_MAX]:
            name = ObjectName(backend.namespace, backend.service, kinds.SERVICE.kind)
            start = f"{rule} {rule.relation_to(backend)} it."
            service_states.append(await self._explain_service(name, [observation], depth + 1, start))
        if pb.BAD in service_states and step.state != pb.BAD:
            step.state = pb.BAD
            step.text = f"{step.text} Requests fail behind it.".lstrip()
        elif pb.BUSY in service_states and step.state == pb.WELL:
            step.state = pb.BUSY
            step.is_warning = self._are_only_warnings(first_behind, depth + 1)
        if step.state == pb.WELL and entry.is_ours and entry.name.kind in ROUTE_KINDS:
            await self._add_server_errors(step, entry.name)

    def _are_only_warnings(self, start: int, depth: int) -> bool:
        return all(it.is_warning for it in self._steps[start:] if (it.depth, it.state) == (depth, pb.BUSY))

    async def _add_server_errors(self, step: pb.Step, route: ObjectName) -> None:
        """Mentions it if many recent requests of a route have failed, although the checks find no fault.

        The cause may be a backend's certificate or an error of the authentication service. No check covers
        those. The step's state stays, since the cause may have been fixed since those requests.
        """
        if self._rates is None:
            self._rates, _ = await current_rates(self._hub)
        traffic = self._rates.of_route(f"{route.kind}/{route.namespace}/{route.name}")
        if traffic is not None and traffic.server_error_share >= _ERROR_SHARE_MIN:
            share = f"{traffic.server_error_share:.0%}"
            step.text += f" But in the last minute, {share} of its requests got a status 5xx."
            advice = (
                "If the proxy sends such a response, its body gives the reason. Failed requests are logged."
            )
            step.advice.add(text=advice, commands=[command("logs", route)])

    async def _explain_service(
        self, name: ObjectName, observations: Sequence[Observation], depth: int, start: str = ""
    ) -> pb.State.ValueType:
        """Adds the steps for a Service and for its unhealthy pods. Returns the Service's state."""
        step = await self._add_observations(name, observations, depth, start)
        # Further details need the permission to list Services, unless the user has asked about this very
        # Service, which makes it the root of the tree.
        is_root = depth == 0
        if not is_root and not await self._permissions.may_list(kinds.SERVICE, name.namespace):
            return step.state
        if (service := self._find(kinds.SERVICE, name.namespace, name.name)) is None:
            names = self._informers.of(kinds.SERVICE).names(name.namespace)[:_NAMES_COMPARED_MAX]
            similar = []
            for other in names:
                await yield_if_due(for_response=True)
                similar += difflib.get_close_matches(name.name, [other])
            if similar:
                step.text += f" Did you mean {' or '.join(similar[:3])}?"
        elif name not in self._explained_services and await self._permissions.may_list(
            kinds.POD, name.namespace
        ):
            self._explained_services.add(name)
            evaluated = await self._services.pods_with_health(service)
            bad = sum(pod_health.state == pb.BAD for _, pod_health in evaluated)
            if bad and step.state == pb.WELL:
                step.state = pb.BUSY
                step.text += f" It has {count_text(bad, 'pod')} with a fault."
            if step.state in (pb.BAD, pb.BUSY):
                first = len(self._steps)
                self._add_closed_port(service, observations[0], depth + 1)
                await self._explain_pods(evaluated, depth + 1)
                # To the Service's check, a pod that is not ready may look as if it is just starting (BUSY).
                # `_explain_pods` also reads the pod's Events. If they show a failure, the Service is BAD too.
                if observations[0].state == pb.BUSY and any(it.state == pb.BAD for it in self._steps[first:]):
                    step.state = pb.BAD
        return step.state

    def _add_closed_port(self, service: core.Service, observation: Observation, depth: int) -> None:
        """Adds steps for a pod and its container, if the observation is that its targetPort is closed."""
        name = observation.pod
        pod = self._find(kinds.POD, service.metadata.namespace, name) if name else None
        if pod is not None:
            container = next((each for each in pod.spec.containers if each.ports), pod.spec.containers[0])
            ref = ObjectName.of(pod).ref
            text = f"It is ready, on {pod.spec.nodeName}."
            self._steps.append(
                pb.Step(depth=depth, ref=ref, state=observation.state, text=text, is_evidence=True)
            )
            text = "It runs, but does not accept the Service's connections."
            self._steps.append(
                pb.Step(
                    depth=depth + 1,
                    ref=ref,
                    container=container.name,
                    state=observation.state,
                    text=text,
                    # Show the log of the running container. It often tells which port it listens on instead.
                    log="current",
                    is_evidence=True,
                )
            )

    async def _explain_routes_to(self, obj: ApiObject) -> None:
        """Adds the broken entries and Services that lead to a pod or a workload that is itself healthy."""
        namespace = obj.metadata.namespace
        if not await self._permissions.may_list(kinds.SERVICE, namespace):
            return
        labels: Mapping[str, str] = (
            obj if isinstance(obj, core.Pod) else cast("WorkloadObject", obj).spec.template
        ).metadata.labels
        application = application_of_pod(obj, self._find) if isinstance(obj, core.Pod) else ObjectName.of(obj)
        services: dict[str, core.Service] = {}
        for name in self._informers.of(kinds.SERVICE).names(namespace):
            await yield_if_due(for_response=True)
            service = self._find(kinds.SERVICE, namespace, name)
            if service is None or len(services) == _SHOWN_MAX:
                continue
            if selects(service, labels) or await self._services.is_meant_for(service, application):
                services[name] = service
        await self._fetch_listening_ports(services.values())
        entries = []
        unrouted = {(namespace, name) for name in services}
        async for entry in self._entries.check_all(namespace):
            entries.append(entry)
            unrouted -= {(each.namespace, each.service) for rule in entry.rules for each in rule.backends}

        def leads_here(backend: RuleBackend) -> bool:
            if backend.namespace != namespace:
                return False
            if self._find(kinds.SERVICE, namespace, backend.service) is None:
                # If a route reaches `shop`, a missing `shop-admin` is another application.
                is_similar = bool(did_you_mean(backend.service, (name for _, name in unrouted)))
                return is_similar or backend.service == application.name
            return backend.service in services

        shown = 0
        for entry in entries:
            await yield_if_due(for_response=True)
            rules = [it for it in entry.rules if any(map(leads_here, it.backends))]
            if rules and entry.is_ours and shown < _SHOWN_MAX and await self._may_list_entry(entry.name):
                behind = [observation for _, _, observation in await self._check_backends(entry, rules)]
                if any(each.is_problem for each in (*entry.observations, *behind)):
                    shown += 1
                    await self._explain_entry(entry, rules, depth=1)
        for service in services.values():
            observations = await self._services.check_service(service)
            is_faulty = observations[0].is_problem or observations[0].intended is not None
            if is_faulty and ObjectName.of(service) not in self._explained_services:
                await self._explain_service(ObjectName.of(service), observations, depth=1)
        if len(self._steps) > 1:
            first = self._steps[0]
            first.state = pb.BAD if any(each.state == pb.BAD for each in self._steps) else pb.BUSY
            first.is_warning = self._are_only_warnings(1, depth=1)
            first.text += " But not all requests reach it."


async def _matching_rules(entry: EntryPoint, url: QueriedUrl) -> list[tuple[RouteRule, RuleMatch]] | None:
    """Returns the rules of an entry that match a URL, or None if it has no rule for the host at all."""
    if entry.name.kind in (TCP_ROUTE, UDP_ROUTE):
        # These routes belong to a port, and not to a host name.
        return None
    # The wildcard of an Ingress host matches exactly one DNS label, and that of the Gateway API several.
    one_label = entry.name.kind == kinds.INGRESS.kind

    def rank_of(names: Iterable[str]) -> int | None:
        """Returns how specifically the best of these host names matches the URL, or None if none does."""
        ranks = (host_rank(name, url.host, one_label=one_label) for name in names)
        return max((each for each in ranks if each is not None), default=None)

    # A Gateway API route has one list of host names for all its rules. For other entries, `entry.hosts` is
    # None, and each rule has its own.
    route_rank = None if entry.hosts is None else rank_of(entry.hosts)
    matches: list[tuple[RouteRule, RuleMatch]] | None = None
    for rule in entry.rules:
        await yield_if_due(for_response=True)
        rank = rank_of(rule.hosts) if entry.hosts is None else route_rank
        if rank is not None:
            matches = matches or []
            if (match := match_rule(rule, rank, url.path)) is not None:
                is_certain = match.is_certain and not entry.yields_requests
                matches.append((rule, match._replace(is_certain=is_certain)))
    return matches
