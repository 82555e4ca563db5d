"""A machine that throws in every way that a plugin must tell apart."""

import importlib
import select
from dataclasses import dataclass, field
from datetime import timedelta
from pathlib import Path

from diarchy.plugin import Machine, Timers, serve


@dataclass
class Brittle(Machine):
    name = "brittle"
    timers: Timers[int] = field(default_factory=Timers)

    def on_command(self, data):
        match data:
            case b"exception":
                raise KeyError("no such seat")
            case b"memory":
                bytearray(1 << 60)
            case b"disk":
                try:
                    Path("/no such file").read_bytes()
                except OSError as error:
                    raise RuntimeError("no prices") from error
            case b"argument":
                try:
                    Path("/").read_bytes()
                except OSError:
                    raise KeyError("no such seat") from None
            case b"import":
                importlib.import_module(data.decode() + "_that_is_missing")
            case b"timer":
                self.timers.set("t", timedelta(0), 0)
            case b"slow timers":
                for key in range(100):
                    self.timers.set(str(key), timedelta(0), 1)
            case b"endless timer":
                self.timers.set("t", timedelta(0), 2)

    def on_timer(self, key, value):
        if value == 1:
            select.select([], [], [], 0.05)
        elif value == 2:
            self.timers.set(key, timedelta(0), value)
        else:
            raise KeyError("no such seat")

    def on_notice(self, notice):
        raise KeyError("no such seat")


if __name__ == "__main__":
    serve(Brittle)
