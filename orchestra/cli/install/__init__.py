"""The user's side of `orchestra install` and `orchestra uninstall`.

It asks the questions, prints the results, and writes the users' contexts and kubeconfigs.
`orchestra.hosts.install` changes the machine.
"""
