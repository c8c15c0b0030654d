"""The default scratch directory of an invited worker."""

import contextlib
import socket
import unittest
from pathlib import Path
from typing import Any

from support import Net, Run, adam, diloco


def worker(**options: Any) -> diloco.Worker:
    return diloco.Worker(model := Net(), adam(model), **options)


def joined_in(**options: Any) -> Path:
    with worker(**options) as joined:
        return Path(joined._session.site.scratch)


class Scratch(unittest.TestCase):
    def setUp(self) -> None:
        self.cluster = self.enterContext(Run(Net(), security={"tls": "auto"}))
        self.enterContext(contextlib.chdir(self.cluster.dir))
        self.token = self.cluster.must("invite", "a")

    def test_the_token_finds_the_directory_of_another_host_name(self) -> None:
        first = joined_in(token=self.token)
        moved = first.rename(first.with_name("old-host@" + first.name.partition("@")[2]))
        (moved / "state").touch()
        self.assertTrue((joined_in(token=self.token) / "state").exists())

    def test_a_new_member_of_a_pool_leaves_a_stopped_ones_directory_alone(self) -> None:
        pool = self.cluster.must("invite", "pool", "--uses", "2")
        own = joined_in(token=pool)
        stopped = own.rename(own.with_name("other-host@" + own.name.partition("@")[2]))
        self.assertEqual(joined_in(token=pool), own)
        self.assertTrue((stopped / "credentials").exists())

    def test_a_restart_needs_no_token_and_may_have_a_new_one(self) -> None:
        first = joined_in(token=self.token)
        self.assertEqual(joined_in(), first)
        self.assertEqual(joined_in(token=self.cluster.must("invite", "a", "--replace")), first)

    def test_an_existing_directory_is_found_and_a_second_run_gets_its_own(self) -> None:
        old = joined_in(token=self.token, scratch=f"diloco-scratch/{socket.gethostname()}")
        with Run(Net(), security={"tls": "auto"}) as second:
            self.assertNotEqual(joined_in(token=second.must("invite", "a")), old)
        self.assertEqual(joined_in(token=self.token), old)
