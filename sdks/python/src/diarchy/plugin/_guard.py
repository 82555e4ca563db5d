"""Makes the standard library's clocks and random numbers those of the entry, while one is being executed.

At all other times, and in other threads, they work as before, except under `plugin verify`. This catches mistakes, and
is no sandbox: files, the network and extensions in C are left to `diarchy plugin verify`.
"""

import ctypes
import functools
import gc
import os
import random
import sys
import time
import uuid
from collections.abc import Callable
from datetime import date, datetime, tzinfo
from types import BuiltinMethodType
from typing import Any

from ._entry import Entry, executing

_replacements: dict[int, Callable[..., Any]] = {}  # by the id of the original


class NotDeterministic(RuntimeError):
    """A machine has asked for something that differs between replicas."""


def install_in_plugin() -> None:
    """An application that imports a state machine for typed calls keeps its standard library."""
    if "DIARCHY_PLUGIN" in os.environ or "DIARCHY_DEBUG_SOCKET" in os.environ:
        install()


@functools.cache
def install() -> None:
    for name in ("time", "monotonic", "perf_counter"):
        _replace(time, name, lambda entry, _: entry.time / 1e9)
        _replace(time, name + "_ns", lambda entry, _: entry.time)
    for name in ("clock_gettime", "process_time", "thread_time"):
        for suffix in ("", "_ns"):
            _replace(time, name + suffix, _forbid(f"time.{name}{suffix}()", "self.entry.time"))
    for name in ("gmtime", "localtime", "ctime"):
        _replace(time, name, lambda entry, real, seconds=None: real(entry.time // 10**9 if seconds is None else seconds))
    _replace(time, "asctime", lambda _, real, fields=None: real(fields or time.gmtime()))
    _replace(time, "strftime", lambda _, real, form, fields=None: real(form, fields or time.gmtime()))

    for name in random.__all__:
        if name.islower():
            _replace(random, name, lambda entry, real, /, *args, **kwargs: getattr(entry.random, real.__name__)(*args, **kwargs))
    _replace(random.Random, "seed", _seed)
    entropy = _forbid("os.urandom(), and so uuid4() and secrets,", "self.entry.id or self.entry.random; let clients send secrets")
    for owner, name in ((os, "urandom"), (os, "getrandom"), (random, "_urandom")):
        _replace(owner, name, entropy)
    _replace(sys.modules.get("ssl"), "RAND_bytes", entropy)  # asyncio has imported it, if this Python has it
    for name in ("uuid1", "uuid6", "uuid7", "getnode"):  # uuid8 draws from the entry's numbers
        _replace(uuid, name, _forbid(f"{name}()", "self.entry.id"))

    _replace_in_c(datetime, "now", _now)
    _replace_in_c(datetime, "utcnow", _now)
    _replace_in_c(date, "today", lambda entry, _, cls: _now(entry) if issubclass(cls, datetime) else entry.when.date())

    if setting := os.environ.get("DIARCHY_VERIFY_CLOCK"):
        _move_clock(setting)


def _move_clock(setting: str) -> None:
    """For `plugin verify`: outside of entries, dates begin at a time in Unix seconds. With " still" they stay there."""
    seconds, _, still = setting.partition(" ")
    start, began, monotonic = int(seconds) * 10**9, time.monotonic_ns(), time.monotonic_ns

    def moved() -> Entry:
        return Entry(time=start if still else start + monotonic() - began)

    for name in ("time", "time_ns", "gmtime", "localtime", "ctime", "asctime", "strftime"):
        getattr(time, name).outside = moved
    for owner, name in ((datetime, "now"), (datetime, "utcnow"), (date, "today")):
        vars(owner)[name].__func__.outside = moved


def rebind(module: str) -> None:
    """For a module that has run `from time import time` before it imported this package."""
    names = getattr(sys.modules.get(module), "__dict__", {})
    names.update({name: _replacements[id(value)] for name, value in names.items() if id(value) in _replacements})


def replacement(value: object) -> Any:
    """The guarded form of a function that was taken before the installation, or None."""
    if type(value) is BuiltinMethodType and value.__name__ in ("now", "utcnow", "today") and value.__self__ in (date, datetime):
        return getattr(value.__self__, value.__name__)
    return _replacements.get(id(value))


def _now(entry: Entry, _real: object = None, _cls: object = None, tz: tzinfo | None = None) -> datetime:
    return entry.when.astimezone(tz) if tz else entry.when.replace(tzinfo=None)


def _seed(entry: Entry, real: Any, generator: random.Random, a: object = None, version: int = 2) -> None:
    real(generator, entry._seeds.getrandbits(128) if a is None else a, version)


def _forbid(what: str, instead: str) -> Callable[..., None]:
    def fail(*_: object, **__: object) -> None:
        raise NotDeterministic(f"{what} would differ between replicas: use {instead}")

    return fail


class _Guarded:
    """It is no function, so that like the original it stays unbound in a class that says `converter = time.gmtime`."""

    outside: Callable[[], Entry] | None = None  # stands in while no entry is being executed

    def __init__(self, real: Callable[..., Any], inside: Callable[..., Any]) -> None:
        functools.update_wrapper(self, real)
        self._real, self._inside = real, inside

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        entry = executing.get()
        # gRPC compares its deadlines with the kernel's clock.
        if entry is None and self.outside and not sys._getframe(1).f_globals.get("__name__", "").startswith("grpc."):
            entry = self.outside()
        return self._real(*args, **kwargs) if entry is None else self._inside(entry, self._real, *args, **kwargs)


def _replace(owner: object, name: str, inside: Callable[..., Any]) -> None:
    if real := getattr(owner, name, None):  # some are missing on some systems
        guarded = _replacements[id(real)] = _Guarded(real, inside)
        setattr(owner, name, functools.partialmethod(guarded) if isinstance(owner, type) else guarded)


def _replace_in_c(owner: type, name: str, inside: Callable[..., Any]) -> None:
    """Replaces a class method of a type that refuses setattr. A subclass would miss all who have imported the type."""
    methods = gc.get_referents(owner.__dict__)[0]
    methods[name] = classmethod(_Guarded(methods[name], inside))
    ctypes.pythonapi.PyType_Modified(ctypes.py_object(owner))
