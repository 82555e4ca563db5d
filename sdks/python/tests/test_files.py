"""Tokens, certificates and keys as people save them."""

import os
import re
import tempfile
import unittest
from pathlib import Path
from unittest import mock

import diarchy
from diarchy._textfile import read_pem, read_token
from diarchy.aio import _tls

SAMPLES = Path(__file__).parents[2] / "suite/testdata/tls"
CA, CERT, KEY, OTHER_CA, OTHER_KEY = (
    (SAMPLES / f"{name}.pem").read_text() for name in ("ca", "shop", "shop-key", "other-ca", "other-key")
)
TOKEN = "the-token-of-the-shop"
FORMS = {
    "as it is": str.encode,
    "with a mark": lambda text: text.encode("utf-8-sig"),
    "from PowerShell": lambda text: text.replace("\n", "\r\n").encode("utf-16"),
    "big-endian": lambda text: ("\ufeff" + text).encode("utf-16-be"),
    "with CR": lambda text: text.replace("\n", "\r").encode(),
    "without a final newline": lambda text: text.strip().encode(),
    "pasted": lambda text: ("  " + text.replace("\n", "\xa0\n\n  ")).encode(),
    "with a comment in Latin-1": lambda text: ("# Müller\n" + text).encode("latin-1"),
}


def without_second_line(text):
    return re.sub(r"\n.*", "", text, count=1)


class FilesTest(unittest.TestCase):
    def setUp(self):
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def save(self, name, content):
        (path := self.directory / name).write_bytes(content.encode() if isinstance(content, str) else content)
        return path

    def tls(self, **contents):
        return diarchy.TLS(**{part: self.save(part, c) for part, c in {"ca": CA, "cert": CERT, "key": KEY, **contents}.items()})

    def test_forms(self):
        for name, form in FORMS.items():
            with self.subTest(name), mock.patch("grpc.ssl_channel_credentials", lambda *pems: [pem.decode() for pem in pems]):
                self.assertEqual(read_token(self.save("token", form(TOKEN + "\n"))), TOKEN)
                credentials = _tls.Credentials(self.tls(ca=form(CA), cert=form(CERT), key=form(KEY)))
                self.assertEqual(credentials.current(), [CA, KEY, CERT])
                self.assertEqual(len(credentials.context().get_ca_certs()), 1)
                with mock.patch.object(_tls, "_memory_file", lambda: None):
                    self.assertEqual(len(credentials.context().get_ca_certs()), 1)

    def test_joined_files(self):
        for text, expected in (
            (OTHER_CA.strip() + CA, OTHER_CA + CA),
            (f"\ufeff{OTHER_CA}\ufeff{CA}", OTHER_CA + CA),
            (re.sub("(?m)^-", " -", OTHER_CA) + CA, CA),
            (" " + CA, CA),
            (CA.replace("\n", "\n  "), CA),
            (KEY + CERT, CERT),
        ):
            self.assertEqual(read_pem(self.save("joined", text), "certificate").decode(), expected)

    def test_errors_name_the_file(self):
        for part, content, cause in (
            ("ca", "", "has no complete certificate in PEM"),
            ("ca", CA[:200], "has no complete certificate in PEM"),
            ("ca", CA.encode("utf-16-le"), "is not .* save it as UTF-8"),
            ("ca", without_second_line(CA), "contains a damaged certificate"),
            ("cert", without_second_line(CERT), "contains a damaged certificate"),
            ("cert", KEY, "has no complete certificate in PEM"),
            ("key", CERT, "has no complete private key in PEM"),
            ("key", without_second_line(KEY), "is damaged"),
            ("key", OTHER_KEY, ".* does not belong to the certificate"),
            ("key", OTHER_KEY.replace("PRIVATE", "ENCRYPTED PRIVATE"), "holds an encrypted key"),
        ):
            with self.subTest(cause), self.assertRaisesRegex(ValueError, f"{re.escape(str(self.directory / part))} {cause}"):
                diarchy.Client("a:1", tls=self.tls(**{part: content}))

    def test_a_token_file_without_a_usable_token(self):
        for content, cause in (
            (f"\nShop\n{TOKEN}", ": line 2 is not a token"),
            (f"“{TOKEN}”", ": line 1 has a character that no token has"),
            (TOKEN.encode("utf-32"), " is not text .* save it as UTF-8"),
        ):
            self.assertRaisesRegex(ValueError, f"secret{cause}", read_token, self.save("secret", content))
        variables = {"DIARCHY_TOKEN_FILE": str(self.save("secret", "# later\n"))}
        with mock.patch.dict(os.environ, variables, clear=True), self.assertLogs("diarchy") as logs:
            diarchy.Client.from_env()
        self.assertIn("secret has no token", logs.output[0])
