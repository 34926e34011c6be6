"""Pure helpers that interpret pods.

These modules must not import `orchestra.objects.kinds`, because that would slow down the start of an agent.
The subpackage `admission/` is exempt, since agents import it only on demand.
"""
