"""The verbs of the `orchestra` command line: its top-level commands, such as `get` and `apply`.

Each verb has a module, whose tuple COMMANDS declares the verb with its flags and subcommands. A verb that
a feature extends has a function instead, which takes the feature's part. `cli/table.py` imports a module only
when its verb is typed. A large verb has further modules, such as `create_job.py`. No module uses the private
names of another. Start reading with `taint.py`, which is short and typical.

A command's function takes a `Session`. It returns the exit code, or raises an error that `cli/main.py`
prints. Many imports are inside functions, so that each command loads only what it needs and starts quickly.
"""
