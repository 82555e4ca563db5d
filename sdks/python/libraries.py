"""Finds the installed libraries behind some imports, without running any of them. See libraries.go."""

import importlib.metadata
import importlib.util
import json
import re
import sys
from collections.abc import Iterator
from pathlib import Path

ON_THE_NODES = {"diarchy", "grpcio", "protobuf"}
NATIVE = re.compile(r"\.(so|pyd|dylib|dll)(\.[\d.]+)?$")
NOT_SHIPPED = re.compile(r"(^|/)(\.\.|__pycache__)/|\.(pyc|pth)$")

owners = importlib.metadata.packages_distributions()
seen: set[str] = set()
files: dict[str, str] = {}
pure: list[str] = []
native: list[str] = []


def module_files(name: str) -> Iterator[tuple[str, Path]]:
    spec = importlib.util.find_spec(name) if name.isidentifier() and name != "__main__" else None
    for root in map(Path, spec.submodule_search_locations or [] if spec else []):
        yield from ((f"{name}/{p.relative_to(root).as_posix()}", p) for p in root.rglob("*"))
    if spec and spec.origin and spec.has_location and not spec.submodule_search_locations:
        yield Path(spec.origin).name, Path(spec.origin)


def take(label: str, found: dict[str, Path]) -> bool:
    found = {name: path for name, path in found.items() if not NOT_SHIPPED.search(name) and path.is_file()}
    if any(NATIVE.search(name) for name in found):
        native.append(label)
        return False
    if found:
        pure.append(label)
        files.update({name: str(path) for name, path in found.items()})
    return True


def take_library(name: str, imported: str = "") -> None:
    key = re.sub(r"[-_.]+", "-", name).lower()
    if key in seen or key in ON_THE_NODES:
        return
    seen.add(key)
    try:
        library = importlib.metadata.distribution(name)
    except importlib.metadata.PackageNotFoundError:  # it is for another system or version
        return
    found: dict[str, Path] = {}
    if library.read_text("RECORD"):
        found = {f.as_posix(): Path(str(f.locate())) for f in library.files or []}
    if not found or any(f.endswith(".pth") and "nspkg" not in f for f in found):  # a system's package, or an editable one
        modules = {imported, *(module for module, names in owners.items() if library.name in names)}
        found = {file: path for module in modules for file, path in module_files(module)}
    # The rest of the metadata differs from one installation to the next.
    found = {f: path for f, path in found.items() if ".dist-info/" not in f or f.endswith(("/METADATA", "/entry_points.txt"))}
    if take(f"{library.name} {library.version}", found):
        for requirement in library.requires or []:
            if not re.search(r"\bextra\s*==", requirement):
                take_library(re.split(r"[^\w.-]", requirement)[0])


for module in sorted(set(sys.argv[1:]) - sys.stdlib_module_names - {"diarchy"}):
    for owner in owners.get(module, []):
        take_library(owner, module)
    if module not in owners and module not in ("grpc", "google"):
        take(module, dict(module_files(module)))

json.dump({"files": files, "pure": sorted(pure), "native": sorted(native)}, sys.stdout)
