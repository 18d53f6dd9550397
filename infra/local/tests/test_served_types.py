"""The page of resource types says which of them the emulator reads from a service, and takes them from a list."""

from __future__ import annotations

import unittest

import support


class ServedTypes(unittest.TestCase):
    def test_the_list_has_exactly_the_types_with_a_reader(self) -> None:
        server = support.Server()
        self.addCleanup(server.remove)

        listed = (support.LOCAL / "served-types.txt").read_text().splitlines()
        self.assertEqual(listed, server.admin("types", method="GET")["served"], "update infra/local/served-types.txt")
