"""The built-in admission plugins, with a module for each subject.

`built_in_plugins` in the parent package lists them in their order. Plugins that depend on who sends the
request, such as NodeRestriction, are in `orchestra.security.access.admission`.
"""
