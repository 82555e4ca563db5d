"""The __main__.py of a packed plugin: it gives every replica the same surroundings, and runs machine.py."""

import os
import sys

# Python reads these only at its start. The first decides the order of a set of strings.
SAME = {"PYTHONHASHSEED": "0", "PYTHONUTF8": "1", "TZ": "UTC0"}

if any(os.environ.get(name) != value for name, value in SAME.items()):
    os.execve(sys.executable, [sys.executable, *sys.argv], {**os.environ, **SAME})

# ruff: noqa: E402 - the process that has just been replaced needed none of these
import functools
import importlib.util
import linecache
import runpy
import traceback
import zipimport

# zipimport compiles each module twice in a row: first only to learn its file's name.
if compile_source := getattr(zipimport, "_compile_source", None):
    vars(zipimport).update(_compile_source=functools.lru_cache(1)(compile_source))

PACKED = os.path.dirname(__file__)
try:
    TO_UNPACK = zipimport.zipimporter(PACKED).get_data("__unpack__").decode().split("\n")
except OSError:
    TO_UNPACK = []


def sort_listings() -> None:
    """Each file system lists names in an order of its own. A machine that reads its unpacked files must not see that."""
    listdir, scandir = os.listdir, os.scandir

    class SortedEntries:
        def __init__(self, path: str | None = None) -> None:
            with scandir(path) as entries:
                self._rest = sorted(entries, key=lambda entry: entry.name, reverse=True)

        def __next__(self) -> os.DirEntry[str]:
            if not self._rest:
                raise StopIteration
            return self._rest.pop()

        def __iter__(self) -> "SortedEntries":
            return self

        def close(self, *_: object) -> None:
            self._rest.clear()

        __enter__, __exit__ = __iter__, close

    vars(os).update(listdir=lambda path=None: sorted(listdir(path)), scandir=SortedEntries)
    os.supports_fd.update((os.listdir, os.scandir))
    # In 3.13 pathlib globs with this class, which has the real function if a .pth file has imported it.
    if (globber := getattr(sys.modules.get("glob"), "_StringGlobber", None)) and getattr(globber, "scandir", None) is scandir:
        globber.scandir = SortedEntries


if TO_UNPACK:
    sort_listings()  # before glob and pathlib can take the real ones

try:
    import diarchy.plugin  # noqa: F401 - before any module can take the real clock
except (ImportError, SyntaxError) as error:
    sys.exit(f"{sys.executable} cannot run this plugin, which needs Python 3.11 or later with grpcio and protobuf: {error}")


def unpack() -> str:
    """Writes the modules and packages that need real files into a directory, and returns that. See unpack.go."""
    if not TO_UNPACK:
        return PACKED
    import atexit  # most programs start without these
    import shutil
    import tempfile
    import zipfile

    # A node removes the directory of the sockets when the process has ended, also if it was killed.
    if not (own := os.environ.get("PLUGIN_UNIX_SOCKET_DIR")):
        own = tempfile.mkdtemp()
        atexit.register(shutil.rmtree, own)
    unpacked = os.path.join(own, "unpacked")
    if not os.path.isdir(unpacked):  # it is there for the plugin's further processes
        with zipfile.ZipFile(PACKED) as program:
            program.extractall(unpacked, [file for file in program.namelist() if file.partition("/")[0] in TO_UNPACK])
    sys.path.insert(0, unpacked)
    return unpacked


try:
    UNPACKED = unpack()
except OSError as error:
    sys.exit(f"this plugin cannot unpack its packages that have data files: {error}")

sys.stdout = sys.stderr  # what a module prints would be taken for the handshake
try:
    # machine.py runs as __main__, so tracebacks and pdb would show this file's lines in place of its own.
    if (found := importlib.util.find_spec("machine")) and found.origin:
        linecache.lazycache(found.origin, {"__name__": "machine", "__loader__": found.loader})
    runpy.run_module("machine", run_name="__main__", alter_sys=True)
except Exception as error:  # the node quotes only the last line, so that must name the place
    traceback.print_exc()
    frames = traceback.extract_tb(error.__traceback__)[1:]
    places = [f"{f.filename.removeprefix(PACKED + '/').removeprefix(UNPACKED + '/')}:{f.lineno}: " for f in frames]
    own = [place for place in places if not place.startswith(("/", "<", "diarchy/"))]
    what = f"{type(error).__name__}: {error}"
    if isinstance(error, NotADirectoryError) and str(error.filename).startswith(PACKED + "/"):
        what = f"no file beside machine.py is packed: put {os.path.basename(error.filename)} into a package, and read it there"
    sys.exit(f"{own[-1] if own else ''}{what}")
sys.exit("machine.py has ended without calling diarchy.plugin.serve")
