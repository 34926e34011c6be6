"""Chaos tests of a running cluster's applications: single faults, scenario files and the rehearsal.

It uses only the client, so it works alike on a local cluster and on real machines.
"""
