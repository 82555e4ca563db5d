"""Reads tokens, certificates and keys as editors, shells and mail programs leave them. The command line takes the same forms."""

import codecs
import re
from pathlib import Path
from typing import Literal

_USUAL_TOKEN = re.compile(r"\S{16,}")


def read_token(path: Path) -> str | None:
    """The first line that is neither blank nor a comment. A file may have none, because the node may need no token."""
    lines = [(n, line) for n, line in enumerate(map(str.strip, _read(path).split("\n")), 1) if line and not line.startswith("#")]
    if not lines:
        return None
    number, token = lines[0]
    if not (token.isascii() and token.isprintable()):
        raise ValueError(f"{path}: line {number} has a character that no token has")
    if not _USUAL_TOKEN.fullmatch(token) and any(_USUAL_TOKEN.fullmatch(line) for _, line in lines):
        raise ValueError(f"{path}: line {number} is not a token: if it is a heading, begin it with #")
    return token


def read_pem(path: Path, kind: Literal["certificate", "private key"]) -> bytes:
    """The file's blocks of this kind, without the indentation and blank lines that OpenSSL refuses. There is at least one."""
    text = _read(path).replace("----------BEGIN", "-----\n-----BEGIN")  # joined files, the first without a final newline
    # Indented blocks count only if there are no others: an authority may have been indented to turn it off.
    indent = "" if re.search(r"(?ms)^-----BEGIN.*^-----END", text) else r"[^\S\n]*"
    blocks = re.findall(rf"(?ms)^{indent}-----BEGIN [A-Z ]*{kind.upper()}-----.*?-----END [A-Z ]*-----", text)
    if not blocks:
        raise ValueError(f"{path} has no complete {kind} in PEM")
    pem = re.sub(r"\s*\n\s*", "\n", "\n".join(blocks).lstrip() + "\n")
    if re.search("BEGIN ENCRYPTED|Proc-Type:", pem):
        raise ValueError(f"{path} holds an encrypted key: decrypt it with 'openssl pkey'")
    return pem.encode()


def _read(path: Path) -> str:
    """Comments may be in any code page. Files that were joined have several byte order marks."""
    data = path.read_bytes()
    text = data.decode("utf-16" if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) else "utf-8", "replace")
    if "\0" in text:
        raise ValueError(f"{path} is not text in UTF-8, or in UTF-16 with a byte order mark: save it as UTF-8")
    return re.sub(r"\r\n?", "\n", text.replace("\ufeff", ""))
