"""The spawner's event loop, and its answers to the agent's requests (`runtime.local`)."""

from __future__ import annotations

import contextlib
import os
import signal
import time

from orchestra_agent.runtime.spawner import dns_sockets, lease, node_port_sockets, reexec, state, syscalls
from orchestra_agent.runtime.spawner.capture import Capture, LogFile
from orchestra_agent.runtime.spawner.cgroups import Cgroups, group_of
from orchestra_agent.runtime.spawner.connection import AgentLink
from orchestra_agent.runtime.spawner.death_notice import DeathNotice
from orchestra_agent.runtime.spawner.forker import Forker
from orchestra_agent.runtime.spawner.node_rootfs import NodeRootfs
from orchestra_agent.runtime.spawner.pid_namespaces import PidNamespaces
from orchestra_agent.runtime.spawner.pod_rootfs import PodRootfs
from orchestra_agent.runtime.spawner.poller import Poller
from orchestra_agent.runtime.spawner.process import Process
from orchestra_agent.runtime.spawner.sandbox import Sandbox
from orchestra_agent.runtime.spawner.stale_mounts import StaleMounts
from orchestra_agent.runtime.spawner.standby import Standby
from orchestra_agent.runtime.spawner.stats import usage_of
from orchestra_agent.runtime.spawner.supervisor import RECHECK_S, Supervisor
from orchestra_agent.runtime.spawner.user_namespaces import UserNamespace, why_unavailable

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any, ClassVar, Self

_REAP_S = 5.0
# How long a spawner waits for an agent when it has nothing to keep for one.
_LINGER_EMPTY_S = 1.0


class Spawner(state.Serializable):
    """The containers of one node. Everything runs in the one thread of `run`.

    build: the version of this code, as the agent names it. listener: the socket for agents, a descriptor.
    linger_s: how long it keeps its containers without an agent before it ends; negative: without limit.
    """

    TRANSIENT = ("_agent", "_own_fds", "_poller", "_stale_mounts", "_standby", "build")
    STATE_FIELDS: ClassVar = {
        "_checkpoints": "_records", "_death_notice": "_will", "_got_sigterm": "_told_to_end",
        "_node_port_sockets": "_sockets",
    }  # fmt: skip
    PARTS = ("_supervisor",)

    def __init__(self, build: str, listener: int, forker: Forker, linger_s: float) -> None:
        self.build = build
        self._listener = listener
        self._linger_s = linger_s
        self._forker = forker
        self._poller = Poller()
        self._agent = AgentLink(self._poller, self._answer, self._agent_left)
        self._standby = Standby()
        self._stale_mounts = StaleMounts(self._poller)
        self._supervisor = Supervisor(
            self._poller, self._agent, forker, self._standby.expect_more, self._container_ended
        )
        # Descriptors that the next version of the code does not get.
        self._own_fds: set[int] = set()
        self._sandboxes: dict[str, Sandbox] = {}
        # The agent's checkpoints by pod, for its next start.
        self._checkpoints: dict[str, str] = {}
        # Requests to close a sandbox, by pod, that wait for its containers to end.
        self._closing: dict[str, int] = {}
        # When the node's lease ends, by CLOCK_BOOTTIME.
        self._lease_ns = 0
        self._death_notice = DeathNotice()
        self._got_sigterm = False
        # Listening sockets of node ports, by address.
        self._node_port_sockets: dict[str, int] = {}
        self._dns_sockets: dict[str, list[int]] = {}

    @classmethod
    def empty(cls) -> Self:
        return cls("", -1, Forker.empty(), -1.0)

    @property
    def is_isolated(self) -> bool:
        """Whether the spawner and its containers have namespaces."""
        return self._forker.node_rootfs is not None

    # -- main loop -------------------------------------------------------------------------------

    def run(self) -> None:
        """Returns after a shutdown request or `linger_s` without an agent, once every container has ended."""
        wake_r, wake_w = os.pipe2(os.O_CLOEXEC | os.O_NONBLOCK)
        signal.signal(signal.SIGCHLD, lambda *_: None)
        signal.signal(signal.SIGTERM, self._on_sigterm)
        signal.set_wakeup_fd(wake_w, warn_on_full_buffer=False)
        self._own_fds = {wake_r, wake_w, self._poller.fileno()}
        self._poller.watch(wake_r, lambda: self._supervisor.reap(wake_r))
        self._agent.listen(self._listener)
        self._forker.resume()
        self._supervisor.resume()
        self._supervisor.reap(wake_r)
        while not (self._supervisor.is_stopping and not self._supervisor.processes):
            is_idle = not self._poller.wait(0 if self._standby.is_due else self._timeout())
            if is_idle and self._standby.is_due:
                # Not earlier: on a small machine it would delay the container that is starting.
                self._standby.prepare(self._forker)
            self._supervisor.check_ending()
            self._check_deadlines()
            self._standby.free_when_idle(self._forker)
        for sandbox in self._sandboxes.values():
            self._forker.close_sandbox(sandbox)
        self._sandboxes.clear()
        self._death_notice.hang_up()
        self._forker.close()
        # Reaps what was just killed. init reaps the rest.
        give_up = time.monotonic() + _REAP_S
        with contextlib.suppress(ChildProcessError):
            while time.monotonic() < give_up:
                if os.waitpid(-1, os.WNOHANG)[0] == 0:
                    self._poller.wait(RECHECK_S)

    def _timeout(self) -> float | None:
        """Seconds until something is due, None for never."""
        now = time.monotonic()
        found = [*self._supervisor.timeouts(), *self._standby.timeouts()]
        if not self._agent.is_connected:
            if self._linger() >= 0:
                found.append(self._agent.disconnected_at + self._linger() - now)
            if self._node_port_sockets:
                found.append(self._agent.disconnected_at + node_port_sockets.HOLD_S - now)
        if self._death_notice.due:
            found.append(self._death_notice.due - now)
        found += lease.timeouts(self._sandboxes.values(), self._lease_ns)
        return max(0.001, min(found)) if found else None

    def _check_deadlines(self) -> None:
        now = time.monotonic()
        if 0 < self._death_notice.due <= now:
            self._death_notice.send(agent_is_back=self._agent.is_connected)
        self._supervisor.check_deadlines()
        expired = lease.expire(self._sandboxes.values(), self._lease_ns)
        for process in self._supervisor.processes.values() if expired else ():
            if process.pod in expired and not process.ended:
                self._supervisor.kill(process)
        if self._agent.is_connected:
            return
        alone_s = now - self._agent.disconnected_at
        if self._node_port_sockets and alone_s >= node_port_sockets.HOLD_S:
            node_port_sockets.close_others(self._node_port_sockets, ())
        if 0 <= self._linger() <= alone_s or (self._got_sigterm and self._supervisor.all_ended):
            self._agent.stop_accepting()
            self._supervisor.stop_all()

    def _on_sigterm(self, *_: object) -> None:
        """Ends the spawner after its last container, never before: the signal may be a mistake."""
        self._got_sigterm = True

    def _linger(self) -> float:
        is_empty = not self._sandboxes and not self._supervisor.processes and not self._checkpoints
        if self._linger_s < 0 and is_empty:
            has_sockets = self._node_port_sockets and not self._got_sigterm
            return node_port_sockets.HOLD_S if has_sockets else _LINGER_EMPTY_S
        return self._linger_s

    def _agent_left(self) -> None:
        self._supervisor.hang_up_all()
        if not self._supervisor.is_stopping and not self._supervisor.all_ended:
            self._death_notice.schedule()

    def _container_ended(self, pod: str) -> None:
        """Closes the pod's sandbox if that was asked for and no other container is left."""
        if pod not in self._closing:
            return
        processes = [each for each in self._supervisor.processes.values() if each.pod == pod]
        if any(not process.ended and not process.inside for process in processes):
            return
        for process in processes:
            if process.ended:
                del self._supervisor.processes[process.id]
        self._forker.close_sandbox(self._sandboxes.pop(pod))
        self._supervisor.limit_memory(pod, 0)
        self._supervisor.memory_volumes.pop(pod, None)
        self._agent.send({"id": self._closing.pop(pod), "ok": True})

    # -- requests: each method answers the `op` of its name, which later versions keep ------------------

    def _answer(self, request: dict[str, Any]) -> None:
        try:
            reply = getattr(self, f"_do_{request['op']}")(request)
        except Exception as error:  # noqa: BLE001 - an error must not end the parent of every container
            number = error.errno if isinstance(error, OSError) else 0
            text = f"no such container or pod: {error}" if isinstance(error, KeyError) else str(error)
            reply = {"ok": False, "errno": number or 0, "error": text, "stage": "prepare"}
        # None: the reply follows when the work is done.
        if reply is not None and request["id"] is not None:
            self._agent.send({"id": request["id"], **reply})
            if request["op"] == "open" and reply["ok"]:
                self._standby.expect_start()

    def _do_open(self, request: dict[str, Any]) -> dict[str, Any]:
        if request["pod"] not in self._sandboxes:
            sandbox = self._sandboxes[request["pod"]] = self._forker.open_sandbox(request)
            self._supervisor.limit_memory(sandbox.pod, _memory_of(request))
            if sandbox.rootfs is not None:
                self._supervisor.memory_volumes[sandbox.pod] = [sandbox.rootfs.path, *sandbox.tmpfs]
        return {"ok": True}

    def _do_network(self, request: dict[str, Any]) -> dict[str, Any]:
        for fd, kind in self._sandboxes[request["pod"]].namespaces:
            if kind == syscalls.CLONE_NEWNET:
                return {"ok": True, "given": [os.dup(fd)]}
        raise FileNotFoundError(2, "the pod has no network namespace")

    def _do_file(self, request: dict[str, Any]) -> dict[str, Any]:
        sandbox = self._sandboxes.get(request["pod"])
        if sandbox is None or sandbox.rootfs is None or request["path"] not in sandbox.rootfs.files:
            return {"ok": True}
        return {"ok": True, "given": [sandbox.rootfs.open_file(request["path"])]}

    def _do_dns(self, request: dict[str, Any]) -> dict[str, Any]:
        return {"ok": True, "given": dns_sockets.bind(self._dns_sockets, request["host"])}

    def _do_close(self, request: dict[str, Any]) -> dict[str, Any] | None:
        pod = request["pod"]
        if pod not in self._sandboxes:
            return {"ok": True}
        for process in self._supervisor.processes.values():
            if process.pod == pod and not process.ended:
                self._supervisor.kill(process)
                self._standby.stop_waiting()
        self._closing[pod] = request["id"]
        self._container_ended(pod)
        return None

    def _do_start(self, request: dict[str, Any]) -> None:
        processes = self._supervisor.processes
        if request["container"] in processes:
            raise FileExistsError(17, f"container {request['container']} has been started already")
        sandbox = self._sandboxes[request["pod"]]
        if sandbox.lease_over:
            raise PermissionError(1, "the pod's lease is over: it may run elsewhere by now")
        target = request.get("beside")
        if target and (target not in processes or processes[target].wait_status is not None):
            raise ProcessLookupError(3, f"the target container does not run: {target}")
        self._add(self._forker.start(sandbox, request, processes[target] if target else None))
        self._supervisor.limit_memory(group_of(request["container"]), _memory_of(request))

    def _do_execute(self, request: dict[str, Any]) -> None:
        main = self._supervisor.processes[request["container"]]
        if main.wait_status is not None:
            raise ProcessLookupError(3, f"container {main.id} has ended")
        self._add(self._forker.execute(self._sandboxes[main.pod], main, request))

    def _add(self, process: Process) -> None:
        self._standby.started()
        self._supervisor.add(process)

    def _do_attach(self, request: dict[str, Any]) -> dict[str, Any]:
        return {"ok": True, "given": self._supervisor.processes[request["container"]].attach()}

    def _do_end_input(self, request: dict[str, Any]) -> dict[str, Any]:
        self._supervisor.processes[request["container"]].close_stdin()
        return {"ok": True}

    def _do_hang_up(self, request: dict[str, Any]) -> dict[str, Any]:
        process = self._supervisor.processes.get(request["command"])
        if process is not None:
            self._supervisor.hang_up(process)
        return {"ok": True}

    def _do_signal(self, request: dict[str, Any]) -> dict[str, Any]:
        process = self._supervisor.processes[request["container"]]
        if process.wait_status is None:
            self._supervisor.stop(process, request["signal"])
        return {"ok": True}

    def _do_kill(self, request: dict[str, Any]) -> dict[str, Any]:
        process = self._supervisor.processes[request["container"]]
        if not process.ended:
            self._supervisor.kill(process)
        return {"ok": True}

    def _do_limit(self, request: dict[str, Any]) -> dict[str, Any]:
        group = group_of(request["name"])
        self._supervisor.check_memory(group, _memory_of(request))
        self._forker.cgroups.limit(group, request["limits"])
        self._supervisor.limit_memory(group, _memory_of(request))
        return {"ok": True}

    def _do_stats(self, request: dict[str, Any]) -> dict[str, Any]:
        """Answers with the resource usage of one pod's processes, or of all if no pod is named."""
        pod = request.get("pod")
        asked = [each for each in self._supervisor.processes.values() if not pod or each.pod == pod]
        cgroups = self._forker.cgroups
        return {"ok": True, "usage": usage_of(asked, cgroups), "folders": cgroups.folders, "pid": os.getpid()}

    def _do_remember(self, request: dict[str, Any]) -> dict[str, Any]:
        """Keeps a checkpoint, and in the same step forgets the exits that are in it."""
        self._checkpoints[request["pod"]] = request["blob"]
        for name in request.get("settled", ()):
            self._do_acknowledge({"container": name})
        return {"ok": True}

    def _do_acknowledge(self, request: dict[str, Any]) -> dict[str, Any]:
        """Forgets a container's exit."""
        process = self._supervisor.processes.get(request["container"])
        if process is not None and process.ended:
            del self._supervisor.processes[process.id]
        return {"ok": True}

    def _do_forget(self, request: dict[str, Any]) -> dict[str, Any]:
        self._checkpoints.pop(request["pod"], None)
        return {"ok": True}

    def _do_bequeath(self, request: dict[str, Any]) -> dict[str, Any]:
        """Sets the death notice. Agents of version 0.3.0 send no `stays_s`."""
        hold_s = request.get("stays_s", 0.0)
        call = request["words"].encode("latin-1")
        self._death_notice.set(request["host"], request["port"], call, hold_s, request.get("tls", ()))
        return {"ok": True, "stays": hold_s > 0}

    def _do_lease(self, request: dict[str, Any]) -> dict[str, Any]:
        self._lease_ns = request["until_ns"]
        return {"ok": True}

    def _do_listen(self, request: dict[str, Any]) -> dict[str, Any]:
        fd = node_port_sockets.listen(self._node_port_sockets, request["host"], request["port"])
        return {"ok": True, "given": [fd]}

    def _do_keep_listening(self, request: dict[str, Any]) -> dict[str, Any]:
        names = [node_port_sockets.name_of(host, port) for host, port in request["places"]]
        node_port_sockets.close_others(self._node_port_sockets, names)
        return {"ok": True}

    def _do_list(self, request: dict[str, Any]) -> dict[str, Any]:
        """Everything that an agent needs to take over from an earlier one."""
        node = self._forker.node_rootfs
        groups = self._forker.cgroups
        processes = self._supervisor.processes.values()
        if node is not None and request.get("agent"):
            self._stale_mounts.follow(request["agent"], node, self._forker.preforked)
        why_no_users = "this node's agent has no namespaces"
        if node is not None and request.get("try_users"):
            why_no_users = why_unavailable(node.directory, node.data)
        return {
            "ok": True,
            "isolated": self.is_isolated,
            "confines": self.is_isolated,
            "apparmor": True,
            "propagates": True,
            "why_no_users": why_no_users,
            "read_only": node.why_no_overlay if node is not None else "",
            "stacks_layers": node is not None and bool(node.image_options),
            "groups": groups.version,
            "groups_missing": groups.missing,
            "groups_lacking": groups.missing_controllers,
            # The spawner's root directory and mount namespace: volumes are mounted there alone.
            "given": [os.open(path, os.O_PATH) for path in ("/", "/proc/self/ns/mnt") if node is not None],
            "pods": list(self._sandboxes),
            "records": self._checkpoints,
            "lease_ns": self._lease_ns,
            "containers": [each.describe() for each in processes if not each.inside and each.failure is None],
        }

    def _do_version(self, request: dict[str, Any]) -> dict[str, Any]:
        return {"ok": True, "build": self.build}

    def _do_renew(self, request: dict[str, Any]) -> None:
        """Runs another version of this code, newer or older. The agent then connects again.

        Raises: OSError, TypeError.
        """
        self._forker.undo_preparation()
        self._stale_mounts.close()
        try:
            reexec.reexec(request["program"], state.pack(self), self._own_fds | self._agent.descriptors())
        finally:
            self._supervisor.guard_containers()

    def _do_shutdown(self, request: dict[str, Any]) -> dict[str, Any]:
        self._supervisor.stop_all()
        return {"ok": True}


def _memory_of(request: dict[str, Any]) -> int:
    """The memory limit in a request, 0 for none."""
    limit: int = request.get("limits", {}).get("memory", 0)
    return limit


# Every class that the state may have in it.
STATE_CLASSES = (
    Capture, Cgroups, DeathNotice, Forker, LogFile, NodeRootfs, PidNamespaces, PodRootfs, Process, Sandbox,
    Spawner, UserNamespace,
)  # fmt: skip
