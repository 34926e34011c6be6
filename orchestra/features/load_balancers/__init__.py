"""Assigns addresses to Services of the type LoadBalancer, which the nodes then announce.

It hooks into `master/tree/controllers.py`. See docs/how-to/load-balancers.md.
"""
