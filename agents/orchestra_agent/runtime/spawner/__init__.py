"""The spawner: one small process on each node that is the parent of every container, like containerd's shim.

It forks containers, sets up their namespaces and mounts, writes their output to log files, reaps them and
kills whole process trees. It outlives the agent, so it remembers the exit code of each container until an
agent has recorded it. It knows nothing of restart policies, probes or the control plane.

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
#     port_guard      closes the ports of pods that share the machine's network
#     control_groups  cgroups: limits, usage and device access
#     linux           system calls and /proc; the agent imports this package too
#     protocol        the types of the messages between the agent and the spawner, only for type checking
#
# Upgrades. An agent of another version replaces the spawner's code without ending containers: see
# `server.reexec` and `state`. Installing a release overwrites the source files while the old agent and
# spawner still run. Their old code can then still import the following functions, and gets them from the new
# files. These functions must therefore never move or change their signatures:
#
#     main.main                      the entry point, when the old agent starts a spawner
#     own_program.protect_at_start   runs before `main`; keeps containers from overwriting Python's executable
#     guard.sweep                    kills the containers when the old spawner has died
#     seccomp_profiles.compiled      compiles a seccomp profile to BPF for the old spawner
#     filesystem.docker_mounts       its class DockerMounts, in each child for a container with Docker options
#     isolation.init_process         its three functions, for a container with the Docker option `init`
#     containers.edits               its class Edits, for a container with devices of a plugin or OCI hooks
#
# Size. The kernel copies the spawner's page tables at each fork, so its size slows each container's start.
# That is why it imports neither `typing` nor `dataclasses`. Docstrings stay in its memory and comments do
# not, so details belong in comments.
