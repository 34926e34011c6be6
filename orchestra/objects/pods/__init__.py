"""Pure helpers that interpret pods, shared by the masters, the scheduler, the agents and the command line.

Each module covers one aspect, such as `resources.py` or `qos.py`. Agents import them, and must start quickly,
so only `admission/`, which agents do not use, may import `orchestra.objects.kinds`.
"""
