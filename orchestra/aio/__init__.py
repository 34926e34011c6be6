"""Building blocks on asyncio, for masters, agents and the command line.

Timeouts and delays use the event loop's clock, so that tests can run this code with a simulated clock.
"""
