"""Machines whose state is a SQLite database. docs/developing/sql.md is the manual.

docs/reference/sql-format.md has what all languages share.

Read machine.py first, and then runner.py. Nothing imports this package until a program names SqlMachine.

    machine.py      the class that an author writes
    waiting.py      its timers and calls
    runner.py       a step is a savepoint
    service.py      what the protocol has for such machines
    select.py       an operator's SELECT; selector.py is its process
    scratch.py      SQLite for the command line, which has none
    store.py        the files and their connections; checkpoints.py keeps the WAL short
    connection.py   the connection that an author gets; rules.py and functions.py say what it refuses and replaces
    schema.py       the library's tables, and the size; migrations.py runs the author's steps
    rows.py         the snapshot
"""
