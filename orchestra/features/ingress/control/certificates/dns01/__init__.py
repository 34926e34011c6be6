"""Answers ACME DNS-01 challenges (RFC 8555, §8.4), which prove control of a name with a TXT record.

Unlike HTTP-01, this needs no connection from the CA to the cluster, and can prove a wildcard. See
docs/how-to/dns-challenges.md.

Start at `solver.py`, which runs in the leader. The operations in `calls.py`, and the DNS code that they use,
run in the child process of the ACME client, and are loaded only once an order needs DNS-01.
"""
