"""The node's part of mirrored volumes, which DRBD replicates synchronously between two nodes.

Read `orchestra/objects/volumes/mirrors.py` first, which defines the protocol and its terms.

- `manager` runs one `worker` for each volume, and sends their reports to the master.
- `steps` decides what a worker does next and what it reports, without I/O.
- `pod_guard` kills the pods that may be replaced elsewhere, and `teardown` takes a copy from DRBD.
- `services` is what these need from the rest of the agent.
- `copy_files` keeps a volume's copy on the node's disk, and `differences` what a comparison overwrites.
- `drbd` configures the kernel's DRBD driver, and `drbd_status` reads its state.
- `file_system` creates, mounts and grows the file system on the DRBD device.
- `mounter` runs those operations in the background.
- `firewall` closes the replication ports to everything but the other node.
- `leftovers` takes the copies from DRBD when the node is reset.
- `programs` runs the system's programs for these modules.
"""
