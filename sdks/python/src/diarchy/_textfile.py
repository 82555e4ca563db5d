"""Reads tokens, certificates and keys as editors, shells and mail programs leave them. The command line takes the same forms."""

import codecs
import re
from pathlib import Path
from typing import Literal

_USUAL_TOKEN = re.compile(r"\S{16,}")
_BLOCK = re.compile(r"^-----BEGIN ([A-Z0-9 ]+)-----[ \t]*\n((?:(?!.*-----).*\n)*)-----END \1-----[ \t]*$", re.MULTILINE)


def read_token(path: Path) -> str | None:
    """The first line that is neither blank nor a comment. A file may have none, because the node may need no token."""
    text = _read(path)
    lines = [(n, line) for n, line in enumerate(map(str.strip, text.split("\n")), 1) if line and not line.startswith("#")]
    if not lines:
        return None
    number, token = lines[0]
    if not (token.isascii() and token.isprintable()):
        raise ValueError(f"{path}: line {number} has a character that no token has{_encoding_advice(text)}")
    if not _USUAL_TOKEN.fullmatch(token) and any(_USUAL_TOKEN.fullmatch(line) for _, line in lines):
        raise ValueError(f"{path}: line {number} is not a token: if it is a heading, begin it with #")
    return token


def read_pem(path: Path, kind: Literal["certificate", "private key"]) -> bytes:
    """The file's blocks of this kind, in the strict form that every TLS library reads. There is at least one."""
    text = _read(path).replace("----------BEGIN", "-----\n-----BEGIN")  # joined files, the first without a final newline
    # Indented blocks count only if there are no others: an authority may have been indented to turn it off.
    blocks = _BLOCK.findall(text) or _BLOCK.findall("\n".join(map(str.strip, text.split("\n"))))
    if not blocks:
        raise ValueError(f"{path} is not a complete PEM file; expected a {kind}{_encoding_advice(text)}")
    wanted = [(label, body) for label, body in blocks if label.endswith(kind.upper())]
    if not wanted:
        raise ValueError(f'{path} should hold a {kind} and holds a "{blocks[0][0]}"')
    if any("ENCRYPTED" in label or "Proc-Type:" in body for label, body in wanted):
        raise ValueError(f"{path} holds an encrypted key: decrypt it with 'openssl pkey'")
    return "".join(_strict(label, body) for label, body in wanted).encode()


def _strict(label: str, body: str) -> str:
    lines = re.findall(".{1,64}", "".join(body.split()))
    return "\n".join((f"-----BEGIN {label}-----", *lines, f"-----END {label}-----\n"))


def _read(path: Path) -> str:
    """Comments may be in any code page. Files that were joined have several byte order marks."""
    data = path.read_bytes()
    text = data.decode("utf-16" if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) else "utf-8", "replace")
    return re.sub(r"\r\n?", "\n", text.replace("\ufeff", ""))


def _encoding_advice(text: str) -> str:
    return ". It has NUL bytes: if it is text, save it as UTF-8" if "\0" in text else ""
