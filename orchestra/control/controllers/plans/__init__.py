"""The decisions of the controllers, as pure functions: observed objects and the time in, a plan out.

They use no store, cache, queue or clock, so that tables can test them and the simulation can replay them.
"""
