"""Typed calls, with a machine in place of the cluster, and the client from the environment. The guide's test has real nodes."""

import enum
import os
import shutil
import subprocess
import sys
import tempfile
import unittest
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta, tzinfo
from decimal import Decimal
from pathlib import Path
from typing import Any
from unittest import mock

import diarchy
from diarchy import TLS, aio
from diarchy._environment import read_environment
from diarchy.plugin import Machine, Refused, _codec, command, query


@dataclass
class Credit:
    cents: int


@dataclass
class Debit:
    cents: int


@dataclass
class Receipt:
    balance: int
    rate: Decimal
    at: datetime | None = None


@dataclass
class Wallet(Machine):
    name = "wallet"
    balance: int = 0
    notes: list[str] = field(default_factory=list)

    @command
    def book(self, change: Credit | Debit, at: datetime | None = None) -> Receipt:
        if isinstance(change, Debit) and change.cents > self.balance:
            raise Refused("not enough")
        self.balance += -change.cents if isinstance(change, Debit) else change.cents
        return Receipt(self.balance, Decimal("1.10"), at)

    @command
    def note(self, first: list[str], second: list[str], word: str) -> None:
        self.notes += [*first, *second, word]

    @query
    def times(self, factor: int = 2, /) -> dict[int, int]:
        return {factor: factor * self.balance}

    @query
    def raw(self) -> bytes:
        return b"\xff"

    @query
    def loose(self) -> Any:
        return {"notes": self.notes}


class Zone(tzinfo):
    def utcoffset(self, _):
        return timedelta(hours=1)


class TypedTest(unittest.IsolatedAsyncioTestCase):
    def setUp(self):
        self.machine, self.sent = Wallet(), []
        for owner, name, run in (
            (aio.Session, "propose", self.machine.on_command),
            (aio.Group, "propose", self.machine.on_command),
            (aio.Group, "query", self.machine.on_query),
        ):
            self.enterContext(mock.patch.object(owner, name, self.sender(run)))
        self.group = aio.Client("127.0.0.1:1").group("wallet")

    def sender(self, run):
        async def send(by, data, **options):
            self.sent.append((by, options))
            return diarchy.Result(_codec.dump(run(data)), diarchy.Token(b"", 7))

        return send

    async def test_arguments_and_answers_have_their_types(self):
        book, noon = self.group.typed(Wallet.book), datetime(2026, 1, 5, 12, tzinfo=UTC)
        self.assertEqual(await book(Credit(50), at=noon), Receipt(50, Decimal("1.10"), noon))
        self.assertEqual(await book(Debit(20), noon.replace(hour=13, tzinfo=Zone())), Receipt(30, Decimal("1.10"), noon))
        with self.assertRaisesRegex(Refused, "not enough"):
            await book(change=Debit(31))
        twice = ["a"]
        self.assertIsNone(await self.group.typed(Wallet.note)(twice, twice, enum.StrEnum("Word", "b").b))
        self.assertEqual(await self.group.typed(Wallet.loose)(), {"notes": ["a", "a", "b"]})
        self.assertEqual([await self.group.typed(Wallet.times)(), await self.group.typed(Wallet.times)(3)], [{2: 60}, {3: 90}])
        self.assertEqual(await self.group.typed(Wallet.raw)(), b"\xff")

    async def test_options_reach_the_request(self):
        session = self.group.session(ttl=10)
        await self.group.typed(Wallet.book, session=session, timeout=3, wait=4, idempotency_key="k")(Credit(1))
        await self.group.typed(Wallet.times, session=session, consistency="stale")()
        reading = {"consistency": "stale", "after": None, "timeout": None}
        self.assertEqual(self.sent, [(session, {"timeout": 3, "wait": 4, "idempotency_key": "k"}), (self.group, reading)])

    def test_blocking_call_has_its_idempotency_key(self):
        with diarchy.Client("127.0.0.1:1") as client:
            client.group("wallet").typed(Wallet.book, idempotency_key="k")(Credit(1))
        self.assertEqual(self.sent[0][1]["idempotency_key"], "k")

    async def test_mistakes_send_nothing(self):
        with self.assertRaisesRegex(TypeError, "missing|unexpected"):
            await self.group.typed(Wallet.book)(chnage=Credit(1))
        for method in (Wallet.invariant, Wallet, self.machine.book):
            self.assertRaisesRegex(TypeError, "expected a @command or @query", self.group.typed, method)
        with self.assertRaisesRegex(ValueError, "another group"):
            self.group.typed(Wallet.book, session=aio.Client("127.0.0.1:1").group("other").session())
        self.assertEqual(self.sent, [])

    async def test_another_version_answers(self):
        with mock.patch.object(self.machine, "book", lambda **_: {"balance": 1, "rate": "2", "new": True}):
            self.assertEqual(await self.group.typed(Wallet.book)(Credit(1)), Receipt(1, Decimal(2)))
        with mock.patch.object(self.machine, "book", lambda **_: 1), self.assertRaises(diarchy.Error) as raised:
            await self.group.typed(Wallet.book)(Credit(1))
        self.assertEqual((raised.exception.happened, raised.exception.index), ("yes", 7))

    def test_blocking(self):
        group = diarchy.Client("127.0.0.1:1").group("wallet")
        session = group.session()
        self.assertEqual(group.typed(Wallet.book, session=session)(Credit(5)).balance, 5)
        self.assertIs(self.sent[0][0], session._aio)


CHECKED = """
import diarchy
from diarchy import aio
from diarchy.plugin import Machine, command

class Store(Machine):
    @command
    def add(self, item: str, count: int) -> int:
        return count

async def use(group: diarchy.Group, other: aio.Group) -> None:
    total: int = group.typed(Store.add)(item="tea", count=1) + await other.typed(Store.add)("tea", 1)
    group.typed(Store.add)(item="tea", cuont=1)  # type: ignore[call-arg]
    await other.typed(Store.add)(item="tea", count="1")  # type: ignore[arg-type]
    text: str = await other.typed(Store.add)("tea", 1)  # type: ignore[assignment]
"""


@unittest.skipUnless(shutil.which("mypy"), "needs mypy")
class CheckerTest(unittest.TestCase):
    def test_mypy_finds_exactly_the_mistakes(self):
        flags = ["--strict", "--follow-imports=silent", "--ignore-missing-imports", f"--cache-dir={os.devnull}", "-c", CHECKED]
        env = {**os.environ, "MYPYPATH": str(Path(__file__).parents[1] / "src"), "PYTHONPATH": ""}
        checked = subprocess.run(["mypy", *flags], env=env, capture_output=True, text=True, check=False)
        self.assertEqual(checked.returncode, 0, checked.stdout + checked.stderr)


class EnvironmentTest(unittest.TestCase):
    def read(self, token=None, **variables):
        with mock.patch.dict(os.environ, {f"DIARCHY_{name}": value for name, value in variables.items()}, clear=True):
            return read_environment(token, None)

    def test_variables(self):
        self.assertEqual(self.read(ADDR="", TOKEN=" "), (["127.0.0.1:7960"], None, None))
        self.assertEqual(self.read(ADDR="http://a/, http://b:2")[0], ["http://a:80", "http://b:2"])
        self.assertEqual(self.read(ADDR="https://a/, https://[::1]")[0], ["a:443", "[::1]:443"])
        self.assertEqual(self.read(ADDR="https://a:1/, b:2", TOKEN="t\n", TOKEN_FILE="none"), (["a:1", "b:2"], "t", TLS()))
        self.assertEqual(
            self.read("own", TOKEN_FILE="none", CA_FILE="a", CERT_FILE="c", KEY_FILE="k")[1:], ("own", TLS("a", "c", "k"))
        )
        self.assertRaisesRegex(ValueError, "http://", self.read, ADDR="http://a:1", CA_FILE="a")
        self.assertRaisesRegex(ValueError, "DIARCHY_CA_FILE", self.read, CERT_FILE="c", KEY_FILE="k")
        self.assertRaisesRegex(ValueError, "DIARCHY_KEY_FILE", self.read, CA_FILE="a", CERT_FILE="c")

    def test_token_files(self):
        file = Path(self.enterContext(tempfile.TemporaryDirectory()), "token")
        for encoding in ("utf-8", "utf-8-sig", "utf-16-le", "utf-16-be"):
            file.write_bytes((("\ufeff" if "16" in encoding else "") + "# the shop\r\n\r\n new \r\nold\r\n").encode(encoding))
            self.assertEqual(self.read(TOKEN_FILE=str(file))[1], "new")

    def test_a_client_does_without_the_plugins_package(self):
        program = "import diarchy, sys; diarchy.Client.from_env(); sys.exit('diarchy.plugin' in sys.modules)"
        subprocess.run([sys.executable, "-c", program], check=True)
