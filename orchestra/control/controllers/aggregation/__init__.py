"""What the leader does for APIServices.

`availability.py` checks their servers and `local.py` keeps those of the masters' own groups. `apis.py` knows
the servers' kinds, and `client.py` deletes their objects for the garbage collector and with namespaces.
"""
