"""The __main__.py of a packed plugin: it gives every replica the same surroundings, and runs machine.py."""

import importlib.util
import linecache
import os
import runpy
import sys
import traceback

# Python reads these only at its start. The first decides the order of a set of strings.
SAME = {"PYTHONHASHSEED": "0", "PYTHONUTF8": "1", "TZ": "UTC0"}

if any(os.environ.get(name) != value for name, value in SAME.items()):
    os.execve(sys.executable, [sys.executable, *sys.argv], {**os.environ, **SAME})

try:
    import diarchy.plugin  # noqa: F401 - before any module can take the real clock
except (ImportError, SyntaxError) as error:
    sys.exit(f"{sys.executable} cannot run this plugin, which needs Python 3.11 or later with grpcio and protobuf: {error}")

sys.stdout = sys.stderr  # what a module prints would be taken for the handshake
try:
    # machine.py runs as __main__, so tracebacks and pdb would show this file's lines in place of its own.
    if (found := importlib.util.find_spec("machine")) and found.origin:
        linecache.lazycache(found.origin, {"__name__": "machine", "__loader__": found.loader})
    runpy.run_module("machine", run_name="__main__", alter_sys=True)
except Exception as error:  # the node quotes only the last line, so that must name the place
    traceback.print_exc()
    packed = os.path.dirname(__file__) + "/"
    places = [f"{f.filename.removeprefix(packed)}:{f.lineno}: " for f in traceback.extract_tb(error.__traceback__)[1:]]
    own = [place for place in places if not place.startswith(("/", "<", "diarchy/"))]
    what = f"{type(error).__name__}: {error}"
    if isinstance(error, NotADirectoryError) and str(error.filename).startswith(packed):
        what = (
            f"a plugin is one file: put {os.path.basename(error.filename)} into a package, and read it with importlib.resources"
        )
    sys.exit(f"{own[-1] if own else ''}{what}")
sys.exit("machine.py has ended without calling diarchy.plugin.serve")
