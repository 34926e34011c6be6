"""The supervision tree of a master. `orchestra actors` prints it.

    server.py            what every master runs: access control, the image registry, the store's upkeep
      control-plane      stands for election (election.py), and has a new branch for each term:
        control_plane.py   informers, scheduler, hub and edge
        controllers.py     the controllers
        services.py        what needs the API server or the machine: backups, maintenance, insight, metrics

Actors stop in the reverse order of their start. All below `control-plane` is a quarter of a master's code,
and is imported in a thread while the API already answers.
"""
