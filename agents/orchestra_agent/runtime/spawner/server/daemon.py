"""The spawner's event loop, which handles the agent's requests.

`Forker` creates sandboxes and processes, and `ProcessSupervisor` watches the processes until they have ended.
The spawner also holds what must survive a restart of the agent: the pods' checkpoints, listening sockets, and
the time at which the node's lease expires.
"""

from __future__ import annotations

import contextlib
import errno
import os
import signal
import time

from orchestra_agent.runtime.spawner import defaults, state
from orchestra_agent.runtime.spawner.containers.forker import Forker
from orchestra_agent.runtime.spawner.containers.log_capture import Capture, RotatingLogFile
from orchestra_agent.runtime.spawner.containers.pid_namespaces import PidNamespaces
from orchestra_agent.runtime.spawner.containers.process import SpawnedProcess
from orchestra_agent.runtime.spawner.containers.sandbox import Sandbox
from orchestra_agent.runtime.spawner.control_groups.cgroups import Cgroups, group_of
from orchestra_agent.runtime.spawner.filesystem import private_paths
from orchestra_agent.runtime.spawner.filesystem.node_rootfs import NodeRootfs
from orchestra_agent.runtime.spawner.filesystem.pod_rootfs import PodRootfs
from orchestra_agent.runtime.spawner.isolation.user_namespaces import UserNamespace, why_unavailable
from orchestra_agent.runtime.spawner.linux import syscalls
from orchestra_agent.runtime.spawner.port_guard.guard import PortGuard
from orchestra_agent.runtime.spawner.server import (
    dns_sockets,
    lease,
    machine_locks,
    node_port_sockets,
    pod_sockets,
    reexec,
)
from orchestra_agent.runtime.spawner.server.agent_pulse import AgentPulse
from orchestra_agent.runtime.spawner.server.connection import AgentLink
from orchestra_agent.runtime.spawner.server.death_notice import DeathNotice
from orchestra_agent.runtime.spawner.server.lease_watchdog import LeaseWatchdog
from orchestra_agent.runtime.spawner.server.poller import Poller
from orchestra_agent.runtime.spawner.server.port_guards import PortGuards
from orchestra_agent.runtime.spawner.server.stale_mounts import StaleMounts
from orchestra_agent.runtime.spawner.server.standby import Standby
from orchestra_agent.runtime.spawner.server.stats import usage_of
from orchestra_agent.runtime.spawner.server.supervisor import RECHECK_S, ProcessSupervisor

# This replaces `typing.TYPE_CHECKING`, to save the import of `typing`.
TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import ClassVar, Self

    from orchestra_agent.runtime.spawner.protocol import replies, requests

# How long the exiting spawner waits for its children.
_REAP_S = 5.0
# How long a spawner waits for an agent when it has no pods and no checkpoints.
_LINGER_EMPTY_S = 1.0


class Spawner(state.Serializable):
    """The containers of one node. Everything runs in the one thread that calls `run`."""

    TRANSIENT = (
        "_agent", "_own_fds", "_poller", "_port_guards", "_pulse", "_stale_mounts", "_standby", "_watchdog",
        "build",
    )  # fmt: skip
    STATE_FIELDS: ClassVar = {
        "_checkpoints": "_records", "_death_notice": "_will", "_got_sigterm": "_told_to_end",
        "_node_port_sockets": "_sockets",
    }  # fmt: skip
    PARTS = ("_supervisor",)

    def __init__(self, build: str, listener: int, forker: Forker, linger_s: float) -> None:
        # The checksum of this code, by which an agent decides whether to upgrade the spawner.
        self.build = build
        # The file descriptor of the socket on which agents connect.
        self._listener = listener
        # How long the spawner keeps its containers without an agent, before it exits. Negative: indefinitely.
        self._linger_s = linger_s
        # No agent is expected before this time, by the monotonic clock. `_linger_s` counts from then.
        self._agent_away_until = 0.0
        self._forker = forker
        self._poller = Poller()
        self._agent = AgentLink(self._poller, self._handle_request, self._on_agent_disconnect)
        self._standby = Standby()
        self._stale_mounts = StaleMounts(self._poller)
        self._supervisor = ProcessSupervisor(
            self._poller,
            self._agent,
            forker,
            on_start=self._standby.expect_more,
            on_end=self._close_sandbox_if_empty,
        )
        self._port_guards = PortGuards(self._poller, self._supervisor)
        # The file descriptors of the event loop in `run`, which are not passed on at an upgrade.
        self._own_fds: set[int] = set()
        # By the pod's uid.
        self._sandboxes: dict[str, Sandbox] = {}
        # The agent's checkpoints by pod, for its next start.
        self._checkpoints: dict[str, str] = {}
        # By pod, the id of a `close` request that waits for the pod's containers to end.
        self._closing: dict[str, int | None] = {}
        # When the node's lease expires, by CLOCK_BOOTTIME. A sandbox's `lease_over` is set once that has
        # caused its pod to be killed.
        self._lease_ns = 0
        self._long_lease: requests.LongLease | None = None
        self._watchdog = LeaseWatchdog()
        self._death_notice = DeathNotice()
        self._pulse = AgentPulse()
        self._got_sigterm = False
        # By address, the file descriptors of the sockets of the userspace proxy and of the DNS server.
        self._node_port_sockets: dict[str, int] = {}
        self._dns_sockets: dict[str, list[int]] = {}
        self._pod_sockets: dict[str, int] = {}
        self._machine_locks: dict[str, int] = {}

    @classmethod
    def empty(cls) -> Self:
        return cls(build="", listener=-1, forker=Forker.empty(), linger_s=-1.0)

    @property
    def is_isolated(self) -> bool:
        """Whether containers run in their own Linux namespaces, rather than as plain processes."""
        return self._forker.node_rootfs is not None

    # -- main loop -------------------------------------------------------------------------------

    def run(self) -> None:
        """Serves until a `shutdown` request or a long absence of the agent, then ends every container."""
        # Python writes a byte to this pipe for each signal, so SIGCHLD wakes the poller.
        wake_r, wake_w = os.pipe2(os.O_CLOEXEC | os.O_NONBLOCK)
        signal.signal(signal.SIGCHLD, lambda *_: None)
        signal.signal(signal.SIGTERM, self._on_sigterm)
        signal.set_wakeup_fd(wake_w, warn_on_full_buffer=False)
        self._own_fds = {wake_r, wake_w, self._poller.fileno()}
        self._poller.watch(wake_r, lambda: self._supervisor.reap(wake_r))
        self._agent.listen(self._listener)
        # This is needed at the first start too.
        self._forker.resume()
        self._supervisor.resume()
        for sandbox in self._sandboxes.values():
            self._port_guards.watch(sandbox)
        self._supervisor.reap(wake_r)
        while not (self._supervisor.is_stopping and not self._supervisor.processes):
            is_idle = not self._poller.wait(0 if self._standby.is_due else self._timeout())
            if is_idle and self._standby.is_due:
                # Only when idle: on a small machine this would delay a container that is starting.
                self._standby.prepare(self._forker)
            self._supervisor.check_ending()
            self._check_deadlines()
            self._standby.free_when_idle(self._forker)
        for sandbox in self._sandboxes.values():
            self._forker.close_sandbox(sandbox)
        self._sandboxes.clear()
        self._death_notice.hang_up()
        self._watchdog.end()
        self._forker.close()
        # Reap the helper processes that were just killed. After the timeout, init inherits the rest.
        deadline = time.monotonic() + _REAP_S
        with contextlib.suppress(ChildProcessError):
            while time.monotonic() < deadline:
                if os.waitpid(-1, os.WNOHANG)[0] == 0:
                    self._poller.wait(RECHECK_S)

    def _timeout(self) -> float | None:
        """Returns the seconds until the next deadline, or None if there is none."""
        now = time.monotonic()
        timeouts = [*self._supervisor.timeouts(), *self._standby.timeouts(), *self._pulse.timeouts(now)]
        if not self._agent.is_connected and self._current_linger_s() >= 0:
            timeouts.append(self._agent.disconnected_at + self._current_linger_s() - now)
        if self._death_notice.due:
            timeouts.append(self._death_notice.due - now)
        timeouts += lease.timeouts(self._leased_sandboxes())
        return max(0.001, min(timeouts)) if timeouts else None

    def _leased_sandboxes(self) -> list[tuple[Sandbox, int]]:
        return lease.deadlines(self._sandboxes, self._lease_ns, self._long_lease)

    def _enforce_leases(self) -> None:
        leased = self._leased_sandboxes()
        expired_pods = lease.expire(leased)
        deadlines = []
        if until_ns := {sandbox.pod: at_ns for sandbox, at_ns in leased}:
            for process in self._supervisor.processes.values():
                if process.pod in expired_pods and not process.ended:
                    self._supervisor.kill(process)
                elif process.pod in until_ns and not (process.ended or process.parent_container):
                    deadlines.append((process.tag, until_ns[process.pod]))
        self._watchdog.update(deadlines)

    def _check_deadlines(self) -> None:
        if min(self._pulse.timeouts(time.monotonic()), default=1) <= 0:
            # Pulses may be waiting, if it was the spawner that has been held up.
            self._poller.wait(0)
        now = time.monotonic()
        if 0 < self._death_notice.due <= now:
            self._death_notice.send(agent_is_back=self._agent.is_connected)
            self._death_notice.release_connection()
        if self._pulse.take_due_notice(now) and self._has_running_pods:
            self._death_notice.send(agent_is_back=False)
        if self._pulse.take_due_detach(now):
            self._supervisor.outputs.unsubscribe_all()
        self._supervisor.check_deadlines()
        self._enforce_leases()
        if self._agent.is_connected:
            return
        disconnected_s = now - self._agent.disconnected_at
        if 0 <= self._current_linger_s() <= disconnected_s or (
            self._got_sigterm and self._supervisor.all_ended
        ):
            self._agent.stop_accepting()
            self._supervisor.stop_all()

    def _on_sigterm(self, *_: object) -> None:
        """Lets the spawner exit once the agent and all containers are gone.

        It stops no container, because a stray signal must not end all pods of the node.
        """
        self._got_sigterm = True

    def _current_linger_s(self) -> float:
        """Returns how long the spawner now waits for an agent before it exits. Negative: indefinitely."""
        is_empty = not self._sandboxes and not self._supervisor.processes and not self._checkpoints
        if self._linger_s < 0 and is_empty:
            has_sockets = self._node_port_sockets and not self._got_sigterm
            return node_port_sockets.HOLD_S if has_sockets else _LINGER_EMPTY_S
        if self._linger_s < 0:
            return self._linger_s
        return self._linger_s + max(0.0, self._agent_away_until - self._agent.disconnected_at)

    def _on_agent_disconnect(self) -> None:
        # Ends the interactive commands, because their stdin and stdout were connected to the agent.
        self._supervisor.hang_up_all()
        self._pulse = AgentPulse()
        if self._has_running_pods:
            self._death_notice.schedule()
        if not self._death_notice.due:
            self._death_notice.release_connection()

    @property
    def _has_running_pods(self) -> bool:
        return not self._supervisor.is_stopping and not self._supervisor.all_ended

    def _close_sandbox_if_empty(self, pod: str) -> None:
        """Closes the pod's sandbox if that was requested and no other container is left."""
        if pod not in self._closing:
            return
        processes = [each for each in self._supervisor.processes.values() if each.pod == pod]
        if any(not process.ended and not process.parent_container for process in processes):
            return
        for process in processes:
            if process.ended:
                del self._supervisor.processes[process.id]
        self._port_guards.close(self._sandboxes[pod])
        self._forker.close_sandbox(self._sandboxes.pop(pod))
        pod_sockets.close(self._pod_sockets, pod)
        self._supervisor.limit_memory(pod, 0)
        self._supervisor.memory_volumes.pop(pod, None)
        self._agent.send_reply(self._closing.pop(pod), {"ok": True})

    # -- requests: `_do_<op>` handles the operation of that name, so these methods cannot be renamed --

    def _handle_request(self, request: requests.Envelope) -> None:
        reply: replies.Reply | None
        try:
            handler = getattr(self, f"_do_{request['op']}")
            reply = handler(defaults.completed_request(request, request["op"]))
        except Exception as error:  # noqa: BLE001 - an error must not end the parent of every container
            reply = _error_reply(error)
        # A handler returns None if the reply follows when the work is done.
        if reply is not None and request["id"] is not None:
            self._agent.send_reply(request["id"], reply)
            if request["op"] == "open" and reply["ok"]:
                self._standby.expect_start()

    def _do_open(self, request: requests.OpenRequest) -> replies.Reply:
        if request["pod"] not in self._sandboxes:
            sandbox = self._sandboxes[request["pod"]] = self._forker.open_sandbox(request)
            self._supervisor.limit_memory(sandbox.pod, request["limits"].get("memory", 0))
            if sandbox.rootfs is not None:
                # The pod's in-memory file systems (its /dev/shm, for example) count towards its memory limit.
                self._supervisor.memory_volumes[sandbox.pod] = [sandbox.rootfs.path, *sandbox.tmpfs]
        return {"ok": True}

    def _do_guard_ports(self, request: requests.GuardPortsRequest) -> replies.Reply:
        if request["pod"] in self._sandboxes:
            self._port_guards.update(self._sandboxes[request["pod"]], request["admissions"])
        return {"ok": True}

    def _do_network(self, request: requests.PodRequest) -> replies.Reply:
        for fd, kind in self._sandboxes[request["pod"]].namespaces:
            if kind == syscalls.CLONE_NEWNET:
                return {"ok": True, "given": [os.dup(fd)]}
        raise FileNotFoundError(errno.ENOENT, "the pod has no network namespace")

    def _do_file(self, request: requests.FileRequest) -> replies.Reply:
        # Opens one of the files that all containers of the pod see, such as /etc/hosts, for rewriting.
        sandbox = self._sandboxes.get(request["pod"])
        if sandbox is None or sandbox.rootfs is None or request["path"] not in sandbox.rootfs.files:
            return {"ok": True}
        return {"ok": True, "given": [sandbox.rootfs.open_file(request["path"])]}

    def _do_dns(self, request: requests.DnsRequest) -> replies.Reply:
        offered = self._agent.take_descriptors()
        return {"ok": True, "given": dns_sockets.get(self._dns_sockets, request["host"], offered)}

    def _do_pod_socket(self, request: requests.PodSocketRequest) -> replies.Reply:
        pod = self._sandboxes[request["pod"]].pod
        return {"ok": True, "given": [pod_sockets.listen(self._pod_sockets, pod, request["path"])]}

    def _do_close(self, request: requests.ReceivedClose) -> replies.Reply | None:
        pod = request["pod"]
        if pod not in self._sandboxes:
            return {"ok": True}
        for process in self._supervisor.processes.values():
            if process.pod == pod and not process.ended:
                self._supervisor.kill(process)
                # Use the wait for its exit to fork a process in advance for the next container.
                self._standby.prepare_early()
        self._closing[pod] = request["id"]
        self._close_sandbox_if_empty(pod)
        return None

    def _do_start(self, request: requests.ReceivedStart) -> None:
        processes = self._supervisor.processes
        if request["container"] in processes:
            raise FileExistsError(errno.EEXIST, f"container {request['container']} has been started already")
        sandbox = self._sandboxes[request["pod"]]
        # The request may have waited while this process was stopped.
        self._enforce_leases()
        if sandbox.lease_over:
            # The agent recognizes this text.
            raise PermissionError(errno.EPERM, "the pod's lease is over: it may run elsewhere by now")
        target = request["beside"]
        if target and (target not in processes or processes[target].wait_status is not None):
            raise ProcessLookupError(errno.ESRCH, f"the target container does not run: {target}")
        config = defaults.container_config(request)
        self._add(self._forker.start(sandbox, config, processes[target] if target else None))
        self._supervisor.limit_memory(group_of(request["container"]), request["limits"].get("memory", 0))

    def _do_execute(self, request: requests.ReceivedExecute) -> None:
        container = self._supervisor.processes[request["container"]]
        if container.wait_status is not None:
            raise ProcessLookupError(errno.ESRCH, f"container {container.id} has ended")
        self._add(self._forker.execute(self._sandboxes[container.pod], container, request))

    def _add(self, process: SpawnedProcess) -> None:
        self._standby.note_start()
        self._supervisor.add(process)

    def _do_hide(self, request: requests.HideRequest) -> replies.Reply:
        for process in self._supervisor.processes.values():
            # A process that still starts is not in its own root yet.
            is_running = process.status_fd < 0 and process.wait_status is None
            if self.is_isolated and is_running and process.view is not None and not process.parent_container:
                process.view = private_paths.hide_new(process.pid, process.view, request)
        return {"ok": True}

    def _do_attach(self, request: requests.ContainerRequest) -> replies.Reply:
        return {"ok": True, "given": self._supervisor.processes[request["container"]].attach()}

    def _do_subscribe(self, request: requests.SubscribeRequest) -> replies.SubscribeReply:
        process = self._supervisor.processes.get(request["container"])
        if process is None or process.ended or process.log is None:
            raise ProcessLookupError(errno.ESRCH, f"container {request['container']} has ended")
        pipe = self._supervisor.outputs.subscribe(process, closes_stdin=request["closes_stdin"])
        log_end = None if process.held_until else process.log.end
        self._supervisor.release(process)
        return {"ok": True, "given": [pipe], "log_end": log_end}

    def _do_end_input(self, request: requests.ContainerRequest) -> replies.Reply:
        self._supervisor.processes[request["container"]].close_stdin()
        return {"ok": True}

    def _do_hang_up(self, request: requests.HangUpRequest) -> replies.Reply:
        process = self._supervisor.processes.get(request["command"])
        if process is not None:
            self._supervisor.hang_up(process)
        return {"ok": True}

    def _do_signal(self, request: requests.StopRequest) -> replies.Reply:
        process = self._supervisor.processes[request["container"]]
        self._supervisor.release(process)
        if process.wait_status is None:
            self._supervisor.stop(process, request["signal"], request["grace_s"])
        return {"ok": True}

    def _do_forward_signal(self, request: requests.SignalRequest) -> replies.Reply:
        process = self._supervisor.processes.get(request["container"])
        if process is not None and process.wait_status is None:
            os.kill(process.pid, request["signal"])
        return {"ok": True}

    def _do_kill(self, request: requests.ContainerRequest) -> replies.Reply:
        process = self._supervisor.processes[request["container"]]
        if not process.ended:
            self._supervisor.kill(process)
        return {"ok": True}

    def _do_limit(self, request: requests.LimitRequest) -> replies.Reply:
        group = group_of(request["name"])
        memory_limit = request["limits"].get("memory", 0)
        self._supervisor.check_memory(group, memory_limit)
        self._forker.cgroups.limit(group, request["limits"])
        self._supervisor.limit_memory(group, memory_limit)
        return {"ok": True}

    def _do_stats(self, request: requests.StatsRequest) -> replies.StatsReply:
        pod = request["pod"]
        processes = [each for each in self._supervisor.processes.values() if not pod or each.pod == pod]
        cgroups = self._forker.cgroups
        usage = usage_of(processes, cgroups, pods_only=request["pods_only"])
        return {"ok": True, "usage": usage, "folders": cgroups.folders, "pid": os.getpid()}

    def _do_remember(self, request: requests.RememberRequest) -> replies.Reply:
        """Stores a checkpoint, and drops the ended containers whose exits it records ("settled")."""
        self._checkpoints[request["pod"]] = request["blob"]
        for name in request["settled"]:
            process = self._supervisor.processes.get(name)
            if process is not None and process.ended:
                del self._supervisor.processes[name]
        return {"ok": True}

    def _do_forget(self, request: requests.PodRequest) -> replies.Reply:
        self._checkpoints.pop(request["pod"], None)
        return {"ok": True}

    def _do_bequeath(self, request: requests.DeathNoticeRequest) -> replies.DeathNoticeReply:
        """Sets the gRPC call that informs the control plane if the agent dies."""
        call = request["words"].encode("latin-1")
        self._death_notice.set(request["host"], request["port"], call, request["stays_s"], request["tls"])
        return {"ok": True, "stays": request["stays_s"] > 0}

    def _do_hold_connection(self, request: requests.Envelope) -> replies.Reply:
        return {"ok": True, "given": [self._death_notice.hold_connection()]}

    def _do_pulse(self, request: requests.PulseRequest) -> replies.Reply:
        self._pulse.record(time.monotonic(), has_session=request["has_session"])
        if self._pulse.is_steady:
            self._death_notice.hang_up()
        return {"ok": True}

    def _do_lease(self, request: requests.LeaseRequest) -> replies.Reply:
        self._lease_ns = request["until_ns"]
        return {"ok": True}

    def _do_expect_absence(self, request: requests.AbsenceRequest) -> replies.Reply:
        self._agent_away_until = time.monotonic() + request["seconds"]
        return {"ok": True}

    def _do_long_lease(self, request: requests.LongLeaseRequest) -> replies.Reply:
        self._long_lease = request["lease"]
        return {"ok": True}

    def _do_listen(self, request: requests.ListenRequest) -> replies.Reply:
        place = request["host"], request["port"], request["protocol"]
        return {"ok": True, "given": [node_port_sockets.listen(self._node_port_sockets, *place)]}

    def _do_keep_listening(self, request: requests.KeepListeningRequest) -> replies.Reply:
        """Closes all NodePort sockets except those whose addresses are in "places"."""
        names = [node_port_sockets.name_of(*place) for place in request["places"]]
        node_port_sockets.close_others(self._node_port_sockets, names)
        return {"ok": True}

    def _do_hold_locks(self, request: requests.LocksRequest) -> replies.LocksReply:
        kept = list(self._machine_locks) if request["keeps_others"] else []
        return {"ok": True, "names": machine_locks.hold_only(self._machine_locks, request["names"] + kept)}

    def _do_list(self, request: requests.ListRequest) -> replies.ListReply:
        """Returns everything that an agent needs in order to take over from an earlier one."""
        self._agent_away_until = 0.0
        node_rootfs = self._forker.node_rootfs
        cgroups = self._forker.cgroups
        processes = self._supervisor.processes.values()
        if node_rootfs is not None and request["agent"]:
            self._stale_mounts.follow(request["agent"], node_rootfs, self._forker.preforked)
        why_no_user_namespaces = "this node's agent has no namespaces"
        if node_rootfs is not None and request["try_users"]:
            why_no_user_namespaces = why_unavailable(node_rootfs.directory, node_rootfs.data_directory)
        return {
            "ok": True,
            "isolated": self.is_isolated,
            "views": True,
            "why_no_users": why_no_user_namespaces,
            "read_only": node_rootfs.why_no_overlay if node_rootfs is not None else "",
            "stacks_layers": node_rootfs is not None and bool(node_rootfs.image_options),
            "groups": cgroups.version,
            "groups_missing": cgroups.missing,
            "groups_lacking": cgroups.missing_controllers,
            # Through these the agent reaches pods' volumes, which are mounted in the spawner's namespace.
            "given": [os.open(path, os.O_PATH) for path in ("/", "/proc/self/ns/mnt") if self.is_isolated],
            "pods": list(self._sandboxes),
            "records": self._checkpoints,
            "lease_ns": self._lease_ns,
            "long_lease": self._long_lease,
            "containers": [
                each.describe() for each in processes if not each.parent_container and each.failure is None
            ],
            "confines": self.is_isolated,
            "apparmor": True,
            "propagates": True,
            "docker": True,
            "edits": True,
            "huge_pages": True,
            "subscriptions": True,
            "long_leases": True,
        }

    def _do_version(self, request: requests.Envelope) -> replies.VersionReply:
        return {"ok": True, "build": self.build}

    def _do_renew(self, request: requests.RenewRequest) -> None:
        """Executes another version of this code, newer or older. The agent then connects again.

        Raises: OSError, TypeError.
        """
        if "netd" not in request["program"]:
            # Release 0.7.0 would never free them, and its agent takes them itself.
            machine_locks.hold_only(self._machine_locks, [])
        self._forker.undo_preparation()
        self._watchdog.end()
        self._stale_mounts.close()
        try:
            fds_not_inherited = self._own_fds | self._agent.descriptors()
            reexec.reexec(request["program"], state.pack(self), fds_not_inherited)
        finally:
            # Only reached if the upgrade has failed. This restarts the guard.
            self._supervisor.guard_containers()

    def _do_shutdown(self, request: requests.Envelope) -> replies.Reply:
        self._supervisor.stop_all()
        return {"ok": True}


def _error_reply(error: Exception) -> replies.ErrorReply:
    number = error.errno if isinstance(error, OSError) else 0
    text = f"no such container or pod: {error}" if isinstance(error, KeyError) else str(error)
    return {"ok": False, "errno": number or 0, "error": text, "stage": "prepare"}


# Every class that may occur in the state that is handed over at an upgrade.
STATE_CLASSES = (
    Capture, Cgroups, DeathNotice, Forker, RotatingLogFile, NodeRootfs, PidNamespaces, PodRootfs, PortGuard,
    SpawnedProcess, Sandbox, Spawner, UserNamespace,
)  # fmt: skip
