"""Keys that the suite for all clients cannot express, and a cluster that confirms the feature late."""

import unittest
from unittest import mock

import diarchy
from diarchy._pb import diarchy_pb2 as pb
from diarchy.aio._idempotency import check_key, require_keys
from diarchy.aio._retry import Attempts, Route


class KeyTest(unittest.IsolatedAsyncioTestCase):
    def test_a_key_is_text(self):
        self.assertRaisesRegex(diarchy.Error, "must be UTF-8", check_key, "\udcff")
        for key in (0, b"k"):
            self.assertRaises(TypeError, check_key, key)

    async def test_the_feature_must_be_confirmed_once(self):
        route = Route(mock.Mock(features=set()), "kv")
        with mock.patch.object(Attempts, "ask", return_value=pb.VersionResponse()) as ask:
            with self.assertRaisesRegex(diarchy.Error, "unsupported; happened: no"):
                await require_keys(route, 0.01)
            ask.side_effect = [pb.VersionResponse(features=["idempotency_keys"])]
            await require_keys(route, 60)
            await require_keys(route, 0)
