"""Cluster DNS: each node's netd serves it to its own pods, in place of CoreDNS.

Start reading at `server.py`. See docs/reference/dns.md.
"""
