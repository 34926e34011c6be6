"""The built-in admission plugins, with a module for each subject.

`built_in` in the package above lists them in their order. Plugins that check the caller are in
`orchestra.security.access.admission`.
"""
