"""The parts of the kubelet's API that both masters and agents need. They do no I/O.

An agent serves that API, on its own port and through the masters' `nodes/proxy`. For an agent of version
0.5.0 or earlier, which sends only measurements, a master renders the pages.
"""
