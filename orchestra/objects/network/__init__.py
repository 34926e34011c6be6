"""Networking constants and pure functions that masters, agents and the command line share.

They cover IP addresses (start with `ranges`), Services, Ingresses and Gateways, and DNS-01 challenges.
"""
