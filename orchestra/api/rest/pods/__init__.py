"""The subresources that reach into a pod through its agent: log, exec, attach, portforward and proxy."""
