"""The __main__.py of a packed plugin: it gives every replica the same surroundings, and runs machine.py."""

import os
import runpy
import sys

# Python reads these only at its start. The first decides the order of a set of strings.
SAME = {"PYTHONHASHSEED": "0", "PYTHONUTF8": "1", "TZ": "UTC0"}

if any(os.environ.get(name) != value for name, value in SAME.items()):
    os.execve(sys.executable, [sys.executable, *sys.argv], {**os.environ, **SAME})

try:
    import diarchy.plugin  # noqa: F401 - before any module can take the real clock
except (ImportError, SyntaxError) as error:
    sys.exit(f"{sys.executable} cannot run this plugin, which needs Python 3.11 or later with grpcio and protobuf: {error}")

sys.stdout = sys.stderr  # what a module prints would be taken for the handshake
runpy.run_module("machine", run_name="__main__", alter_sys=True)
