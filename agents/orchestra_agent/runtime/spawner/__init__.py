"""The spawner: one small process on each node that is the parent of every container, like containerd's shim.

It forks containers, sets up their namespaces and mounts, writes their output to log files, reaps them and
kills whole process trees. It outlives the agent (Orchestra's kubelet), and keeps each container's exit status
until an agent has recorded it. It knows nothing of restart policies, probes or the control plane.

It is a separate process because the agent has threads, and a process with threads must not run Python after
fork. The spawner has one thread and imports only the standard library; it runs with `-I -S`, so any other
import fails at once. Start reading at `protocol`, then `server.daemon`, `containers.forker` and
`containers.child`.
"""

# The packages, each of which imports only those below it:
#
#     server          the event loop, the agent's requests, and the supervision of running containers
#     containers      pod sandboxes, and the start of containers and commands
#     filesystem      root file systems and volume mounts
#     isolation       namespaces, users, capabilities and seccomp
#     control_groups  cgroups: limits, usage and device access
#     linux           system calls and /proc, also for the rest of the agent
#
# Upgrades. An agent of another version replaces the spawner's code without ending containers: see
# `server.reexec` and `state`. After a new release is installed, an old agent or spawner may still be running,
# and then loads the following functions from the new release's files. They must never move or change their
# signatures:
#
#     main.main                      runs when an older agent starts a spawner
#     own_program.protect_at_start   runs then too, and mounts the Python binary read-only (CVE-2019-5736)
#     guard.sweep                    kills the containers when an older spawner has died
#     seccomp_profiles.compiled      compiles a profile; an older spawner imports it at its first use
#
# Size. The kernel copies the spawner's page tables at each fork, so its size slows each container's start.
# That is why it imports neither `typing` nor `dataclasses`. Docstrings stay in its memory and comments do
# not, so details belong in comments.
