"""Runs the destinations' channels on the leader, surveys the problems for them, and stores their state.

Sending does not wait for the store, because a full disk is one of the things to report. So a message is
repeated if its leader dies before it has recorded the delivery.
"""

import asyncio
import itertools
from collections.abc import Awaitable, Callable, Iterator, Mapping
from functools import partial
from typing import Final, NamedTuple

from orchestra.aio.supervisor import Supervisor
from orchestra.aio.time_slicing import yield_if_due
from orchestra.aio.waiting import wait_until_set
from orchestra.apiserver import ObjectStore
from orchestra.base.clock import Clock
from orchestra.base.errors import ApiError
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.features.diagnosis.control.notifications.delivery import send_heartbeat, send_message
from orchestra.features.diagnosis.control.notifications.failures import Failure
from orchestra.features.diagnosis.control.notifications.messages import Message, greeting, message_of
from orchestra.features.diagnosis.control.notifications.stored_state import ChannelState, decode_state
from orchestra.features.diagnosis.control.notifications.survey import take_survey, why_idle
from orchestra.features.diagnosis.control.notifications.tracker import Timing
from orchestra.features.diagnosis.control.publisher import OverviewPublisher
from orchestra.features.diagnosis.model import notifications as settings
from orchestra.features.diagnosis.model.notifications import Destination
from orchestra.objects.kinds import CONFIG_MAP
from orchestra.objects.problems.problem import Problem, ProblemKey, Severity
from orchestra.objects.workloads.applications import ObjectName
from orchestra.pb import core
from orchestra.pb import insight_v1_pb2 as pb
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import DeleteRange, Put, Range

log = get_logger("notifications")

# The name of the destination's Secret follows.
_KEY_PREFIX: Final = b"/orchestra/notifications/"
_SAVE_RETRY_SECONDS: Final = 10
_RETRY_SECONDS_MIN: Final = 2
_RETRY_SECONDS_MAX: Final = 300
_OWED_SECONDS: Final = 3600
_numbers: Final = itertools.count()


class Notifier:
    """`secrets` are the destinations' Secrets by name, and `changed` is set when they change."""

    def __init__(
        self,
        objects: ObjectStore,
        publisher: OverviewPublisher,
        secrets: Mapping[str, core.Secret],
        changed: asyncio.Event,
    ) -> None:
        self._objects = objects
        self._publisher = publisher
        self._secrets = secrets
        self._changed = changed
        # All four are by the Secret's name. A Secret has either a channel or a reason for its refusal.
        self._channels: dict[str, Channel] = {}
        self._refusals: dict[str, str] = {}
        self._states: dict[str, ChannelState] = {}
        self._stored_versions: dict[str, object] = {}
        self._unsaved = asyncio.Event()

    def _now(self) -> int:
        return self._objects.clock.wall_ns() // NS_PER_SECOND

    async def run(self) -> None:
        await self._load()
        async with Supervisor("notifications", rng=self._objects.rng) as tasks:
            tasks.start("saving", self._keep_saved)
            loop = asyncio.get_running_loop()
            surveyed_at = loop.time()
            while True:
                self._changed.clear()
                self._update_channels(tasks)
                self._publisher.destination_problems = list(self._problems())
                interval = min((each.timing.interval for each in self._channels.values()), default=None)
                if interval is not None:
                    # A stall of this master says nothing about how long a problem has lasted.
                    elapsed = min(loop.time() - surveyed_at, 2 * interval)
                    surveyed_at = loop.time()
                    await self._survey(elapsed)
                self._unsaved.set()
                await wait_until_set(self._changed, interval)

    def _update_channels(self, tasks: Supervisor) -> None:
        wanted: dict[str, settings.Destination] = {}
        self._refusals = {}
        for name, secret in sorted(self._secrets.items()):
            if len(wanted) == settings.DESTINATIONS_MAX:
                self._refusals[name] = f"a cluster has at most {settings.DESTINATIONS_MAX} destinations"
                continue
            try:
                wanted[name] = settings.read_destination(secret.data)
            except ValueError as error:
                self._refusals[name] = str(error)
        self._states = {name: self._states.get(name) or ChannelState() for name in self._secrets}
        for name, channel in list(self._channels.items()):
            if wanted.get(name) != channel.destination:
                tasks.cancel(f"{name}/{channel.number}")
                del self._channels[name]
        for name in wanted.keys() - self._channels.keys():
            channel = Channel(
                name,
                wanted[name],
                self._states[name],
                self._objects.clock,
                self._unsaved.set,
                partial(why_idle, self._publisher),
            )
            self._channels[name] = channel
            # The task of the channel that it replaces has not ended yet, and keeps its name.
            tasks.start(f"{name}/{channel.number}", channel.run)

    async def _survey(self, elapsed: float) -> None:
        receivers = {name: it for name, it in self._channels.items() if not it.destination.is_heartbeat}
        if receivers:
            now = self._now()
            config_map = self._publisher.index.find(CONFIG_MAP, settings.NAMESPACE, settings.MUTES_CONFIG_MAP)
            mutes = [] if config_map is None else settings.read_mutes(config_map.data, now)
            survey = await take_survey(self._publisher, mutes)
            for name, channel in receivers.items():
                await yield_if_due()
                # By the time that a destination could hear of its own failure, that is over.
                own_failure = ProblemKey("", _problem_id(name))
                reports = {key: each for key, each in survey.reports.items() if key != own_failure}
                may_last = partial(survey.may_last, steady_seconds=channel.timing.steady)
                channel.state.tracker.rename(survey.renamed())
                channel.state.tracker.observe(
                    reports, may_last, mutes, channel.timing, now=now, elapsed=elapsed, muted=survey.muted
                )
        for channel in self._channels.values():
            channel.surveyed.set()

    def statuses(self) -> Iterator[pb.Destination]:
        for name, why in self._refusals.items():
            yield pb.Destination(secret=name, failure=why, is_invalid=True)
        for name, channel in self._channels.items():
            yield pb.Destination(
                secret=name,
                service=channel.destination.service,
                after_seconds=channel.destination.after_seconds,
                test=channel.destination.test if channel.has_attempted else channel.state.tested,
                failure=channel.state.failure,
                failing_since=channel.state.failing_since,
                is_invalid=channel.is_invalid,
                waiting=channel.state.tracker.waiting,
            )

    def _problems(self) -> Iterator[Problem]:
        for each in self.statuses():
            has_lasted = self._now() >= each.failing_since + each.after_seconds
            if each.failure and (each.is_invalid or has_lasted):
                name = each.secret.removeprefix(settings.SECRET_PREFIX)
                yield Problem(
                    _problem_id(each.secret),
                    Severity.WARNING,
                    f'the notification destination "{name}" does not work: {each.failure}',
                    f"check its URL and the leading master's network, and run `orchestra notify test {name}`",
                    since=int(each.failing_since),
                )

    async def _load(self) -> None:
        for kv in (await self._objects.guarded_store.range(Range(_KEY_PREFIX, prefix_end(_KEY_PREFIX)))).kvs:
            name = kv.key.removeprefix(_KEY_PREFIX).decode()
            try:
                self._states[name] = decode_state(kv.value)
                self._stored_versions[name] = self._states[name].version()
            except ValueError as error:
                log.warning("cannot read what was sent, so it is sent again", destination=name, why=error)
                self._stored_versions[name] = None

    async def _keep_saved(self) -> None:
        while True:
            await self._unsaved.wait()
            self._unsaved.clear()
            try:
                for name in self._states.keys() | self._stored_versions.keys():
                    await self._save(name)
            except ApiError as error:
                log.warning("cannot record what was sent", why=error)
                await asyncio.sleep(_SAVE_RETRY_SECONDS)
                self._unsaved.set()

    async def _save(self, name: str) -> None:
        store = self._objects.guarded_store
        key = _KEY_PREFIX + name.encode()
        if (state := self._states.get(name)) is None:
            await store.commit((), [DeleteRange(key)])
            self._stored_versions.pop(name, None)
        elif (version := state.version()) != self._stored_versions.get(name):
            await store.commit((), [Put(key, state.encode())])
            self._stored_versions[name] = version


def _problem_id(secret: str) -> str:
    return f"notification/{secret.removeprefix(settings.SECRET_PREFIX)}"


class _Owed(NamedTuple):
    message: Message
    problems: set[ProblemKey]
    failure: Failure
    recipients: set[int]
    # The Unix time after which it is given up.
    until: int


class Channel:
    """Serves one version of a destination's settings. `on_attempt` is called after `state` is updated."""

    def __init__(
        self,
        name: str,
        destination: Destination,
        state: ChannelState,
        clock: Clock,
        on_attempt: Callable[[], None],
        why_idle: Callable[[ObjectName], str],
    ) -> None:
        self._name = name
        self.number = next(_numbers)
        self.destination = destination
        self.state = state
        self._clock = clock
        self._on_attempt = on_attempt
        self._why_idle = why_idle
        self.timing = Timing(destination.after_seconds)
        # Set after each survey. The heartbeat waits for it too, and so stops if the surveys do.
        self.surveyed = asyncio.Event()
        self.has_attempted = False
        self.is_invalid = False
        self._pause_seconds = 0.0
        # The messages that only some recipients have got, the oldest first. They are not stored.
        self._owed: list[_Owed] = []
        self._retry_at = 0

    def _now(self) -> int:
        return self._clock.wall_ns() // NS_PER_SECOND

    async def run(self) -> None:
        if self.destination.is_heartbeat:
            await self.keep_beating(partial(send_heartbeat, self.destination.url))
            return
        # An earlier release may have tested a URL that is invalid here. That must show before an alert.
        if self.state.tested == self.destination.test:
            failure = await send_message(self.destination.url, None)
            if failure is not None and failure.is_invalid:
                self._record(failure)
        while not self.is_invalid:
            await self.surveyed.wait()
            self.surveyed.clear()
            await self.send_due_message()
            await asyncio.sleep(self._pause_seconds)

    async def keep_beating(self, request: Callable[[], Awaitable[Failure | None]]) -> None:
        """The period and the pause before a retry both count from the start of a request."""
        loop = asyncio.get_running_loop()
        while not self.is_invalid:
            await self.surveyed.wait()
            self.surveyed.clear()
            began = loop.time()
            self._record(await request())
            pause = min(self._pause_seconds or settings.HEARTBEAT_SECONDS, settings.HEARTBEAT_SECONDS)
            await asyncio.sleep(began + pause - loop.time())

    async def send_due_message(self) -> None:
        destination = self.destination
        is_tested = self.state.tested == destination.test
        is_failing = self.state.failure and not self.state.is_partial
        batch = self.state.tracker.due(self.timing, self._now()) if is_tested else None
        if batch is not None:
            await self._send_owed()
            message = message_of(batch, destination.title, self._now(), self._why_idle)
            failure = await send_message(destination.url, message)
            if failure is None or failure.is_partial:
                self.state.tracker.delivered(batch, self._now())
                self._owe(message, {each.key for each in batch.entries}, failure)
            self._record(failure or next((each.failure for each in self._owed), None))
        elif is_tested and self._owed and self._retry_at <= self._now():
            if await self._send_owed():
                self._record(None)
        # Only a success clears a failure, so a test replaces a failed message that has been muted since.
        elif not is_tested or (is_failing and not self.state.tracker.waiting):
            message = greeting(destination.title, destination.after_seconds)
            self._record(await send_message(destination.url, message))

    def _owe(self, message: Message, problems: set[ProblemKey], failure: Failure | None) -> None:
        missed = set(failure.missed if failure else ())
        for older in self._owed:
            # An alert must not arrive after the message that has ended it.
            if older.problems & problems:
                older.recipients.intersection_update(missed)
        if failure is not None:
            self._owed.append(_Owed(message, problems, failure, missed, self._now() + _OWED_SECONDS))
        self._owed = [each for each in self._owed if each.recipients]

    async def _send_owed(self) -> bool:
        """Sends each recipient its messages in order, until one fails. Returns whether all have arrived."""
        self._retry_at = self._now() + _RETRY_SECONDS_MAX
        failing: set[int] = set()
        for owed in self._owed:
            if recipients := owed.recipients - failing:
                failure = await send_message(self.destination.url, owed.message, sorted(recipients))
                if failure is not None:
                    failing.update(failure.missed or recipients)
                owed.recipients.intersection_update(failing)
        self._owed = [each for each in self._owed if each.recipients and self._now() < each.until]
        return not failing

    def _record(self, failure: Failure | None) -> None:
        state = self.state
        self.has_attempted = True
        state.is_partial = failure is not None and failure.is_partial
        if failure is None:
            state.failure = ""
            state.failing_since = 0
        else:
            if failure.why != state.failure:
                log.warning("cannot notify", destination=self._name, why=failure.why)
            state.failure = failure.why
            state.failing_since = state.failing_since or self._now()
            self.is_invalid = failure.is_invalid
        if failure is None or failure.is_partial:
            state.tested = self.destination.test
            self._pause_seconds = 0
        else:
            longest = min(self.timing.after, _RETRY_SECONDS_MAX)
            self._pause_seconds = max(_RETRY_SECONDS_MIN, min(2 * self._pause_seconds, longest))
        self._on_attempt()
