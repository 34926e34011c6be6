"""What verbs share to reach into a pod: its name on the line, the terminal, and archives of files."""
