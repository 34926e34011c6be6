"""The messages between the agent and its spawner, as TypedDicts that mypy checks on both sides.

Import these modules only under `TYPE_CHECKING`: to save memory, the spawner does not import `typing`.

**Framing.** A frame on the Unix socket is a big-endian length of 4 bytes, followed by one JSON object. File
descriptors travel with the first byte of their frame (SCM_RIGHTS). The agent sends requests, and the spawner
handles them in order. It sends one reply to each request whose `id` is not null, possibly much later. It also
sends events, which have no `id`.

**Versions.** The two sides usually run the same version, because a new agent has the spawner execute the new
code (`renew`). They differ if that fails, or if Orchestra's files are upgraded while an agent runs. So no key
is ever renamed, and the spawner's module `defaults` fills in the keys that the last release's agent leaves
out. The agent refuses a spawner that is older than the last release.

Read a key as `message["key"]` and never with `.get()`, because mypy accepts a misspelled key in `.get()`.

The overloads of `SpawnerClient.call` pair each operation with its request and reply. In the spawner, the
method `Spawner._do_<op>` handles it.
"""
