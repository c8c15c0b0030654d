"""The long cases of sites_test.py and supervision_test.py. The test `python` runs the others."""

import unittest

import sites_test
import supervision_test
from support import harness


def load_tests(*_: object) -> unittest.TestSuite:
    return unittest.TestSuite(
        harness.long_form.Loader(module.__file__, "long").loadTestsFromModule(module)
        for module in (sites_test, supervision_test)
    )
