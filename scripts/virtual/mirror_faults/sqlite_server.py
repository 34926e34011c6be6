"""The program of the SQLite pod: runs each line that a TCP client sends as SQL, and answers with one line.

The arguments are the database file and the port. An error closes the connection. The source is passed to the
guest's Python as text.
"""

import _thread
import socket
import sqlite3
import sys
from contextlib import closing


def serve(client: socket.socket) -> None:
    """Answers one client. Each statement is committed before its answer is sent."""
    with client, closing(sqlite3.connect(sys.argv[1], timeout=60, isolation_level=None)) as database:
        try:
            for statement in client.makefile():
                database.execute("PRAGMA synchronous = FULL")
                rows = database.execute(statement).fetchall()
                client.sendall(" ".join(str(row[0]) for row in rows).replace("\n", " ").encode() + b"\n")
        except (sqlite3.Error, OSError) as error:
            print(repr(error), flush=True)


def main() -> None:
    """Creates the table unless it exists, and serves until the process is killed."""
    # This connection stays open, so that a client's disconnection causes no checkpoint.
    database = sqlite3.connect(sys.argv[1], isolation_level=None)
    database.execute("PRAGMA journal_mode = WAL")
    database.execute("CREATE TABLE IF NOT EXISTS numbers (n bigint PRIMARY KEY, payload text)")
    server = socket.create_server(("", int(sys.argv[2])))
    while True:
        _thread.start_new_thread(serve, (server.accept()[0],))


if __name__ == "__main__":
    main()
