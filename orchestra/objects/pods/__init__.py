"""Pure helpers that interpret pods, shared by the masters, the scheduler, the agents and the command line.

Each module covers one aspect, such as `resources.py` or `qos.py`. Node agents import them, and to start
quickly they do not load `orchestra.objects.kinds`, the list of all API kinds. So only `admission/`, which
agents do not use, may import that package.
"""
