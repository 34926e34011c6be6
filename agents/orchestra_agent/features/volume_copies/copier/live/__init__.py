"""Makes a crash-consistent copy of files that pods keep writing, like the live migration of a VM.

The files are first copied without a pause, while `changes.py` tracks what the pods change. `rounds.py` then
copies those changes, and pauses the pods only for the last round. So the pause depends on the files that are
being written, and not on the size of the volume.
"""
