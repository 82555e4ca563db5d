"""The probe of sdks/pluginsuite: a machine on SQLite that does what a test sends. See sql_probe_test.go there."""

import json
import os
import select
from datetime import UTC, datetime, timedelta

from diarchy.plugin import Call, Refused, SqlMachine, serve


def migration(step):
    def function(db):
        for statement in step:
            db.execute(statement)

    return step if isinstance(step, str) else function


def line(row):
    return "|".join("" if value is None else str(value) for value in row)


class Probe(SqlMachine):
    name = "probe"
    version = os.environ.get("PROBE_VERSION", "1")
    migrations = tuple(migration(step) for step in json.loads(os.environ["PROBE_MIGRATIONS"]))

    def run(self, actions, said):
        for action in actions:
            match action:
                case str():
                    said += map(line, self.db.execute(action))
                case {"first": sql}:
                    said.append(line((cursor := self.db.execute(sql)).fetchone()))
                    LEFT_OPEN.append(cursor)
                case {"try": inner}:
                    try:
                        self.run(inner, said)
                    except Exception:
                        said.append("caught")
                case {"nested": inner}:
                    with self.db:
                        self.run(inner, said)
                case {"timer": key, "after": ms, "then": then}:
                    self.timers.set(key, timedelta(milliseconds=ms), then, late=action.get("late", False))
                case {"again": ms}:
                    self.timers.set(said[0], timedelta(milliseconds=ms), [action])
                case {"timers": count, "at": ms, "then": then}:
                    for number in range(action["from"], action["from"] + count):
                        self.timers.set(str(number), datetime.fromtimestamp(ms / 1000, UTC), then, late=True)
                case {"pause": ms}:
                    select.select([], [], [], ms / 1000)
                case {"timer": key, "at": ms, "then": then}:
                    self.timers.set(key, datetime.fromtimestamp(ms / 1000, UTC), then)
                case {"cancel": key}:
                    said.append(str(int(self.timers.cancel(key))))
                case {"wait": queue}:
                    self.calls(queue).wait()
                case {"count": queue}:
                    said.append(str(len(self.calls(queue))))
                case {"pop": queue}:
                    said.append(str(self.calls(queue).pop().index))
                case {"answer": queue, "with": text}:
                    self.answer(self.calls(queue).pop(), text.encode())
                case {"add": queue, "call": call, "caller": caller}:
                    self.calls(queue).add(Call(call, caller))
                case {"id": _}:
                    said.append(str(self.entry.new_id()))
                case {"draw": _}:
                    said.append(str(int(self.entry.random.random() * 2**53)))
                case {"emit": topic}:
                    self.emit(topic, " ".join(said).encode())
                case {"errno": number}:
                    raise RuntimeError("no prices") from (OSError(number, "no file") if number else OSError("no file"))
                case {"refuse": text, "because": inner}:
                    try:
                        self.run(inner, said)
                    except Exception as error:
                        raise Refused(text) from error
                case {"refuse": text}:
                    raise Refused(text)
                case {"throw": "stack"}:
                    self.run([action], said)
                case {"throw": _}:
                    raise KeyError(f"thrown at {id(action):#x}")
                case _:
                    raise Refused("no such action")
        return " ".join(said).encode()

    def on_command(self, data):
        return self.run(json.loads(data), [])

    on_query = on_command

    def on_timer(self, key, actions):
        self.run(actions, [key])

    def on_notice(self, notice):
        for (actions,) in self.db.execute("select actions from on_notice order by rowid").fetchall():
            self.run(json.loads(actions), [str(call.index) for call in notice.withdrawn])

    if os.environ.get("PROBE_INVARIANT"):

        def invariant(self, last):
            self.run(json.loads(os.environ["PROBE_INVARIANT"]), [])

    if os.environ.get("PROBE_IMPORTS"):

        def import_state(self, snapshot, version):
            self.run(json.load(snapshot), [])


LEFT_OPEN = []

if __name__ == "__main__":
    serve(Probe)
