"""Run by `python3 -m unittest long.turn_test` in chaos/python."""

import os
import pathlib
import sys
import tempfile
import unittest

from .turn import Turn


class TurnTest(unittest.TestCase):
    def setUp(self):
        self.directory = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()), "part")

    def take(self, scripts):
        """The time is up once a script prints `late`."""
        turn = Turn(self.directory, 600)

        def note(line):
            if line == "late":
                turn.deadline = 0

        turn.take(lambda _: turn.check_each(list(scripts), lambda name: turn.run("sh", "-c", scripts[name], on_line=note)))
        return turn

    def test_a_part_goes_on_with_the_check_that_its_deadline_interrupted(self):
        scripts = {"a": "true", "b": "false", "c": "true", "d": "true"}
        first = self.take({**scripts, "c": "echo late; exec sleep 600"})
        self.assertEqual((first.passed, first.failed, first.is_finished), (["a"], ["b"], False))
        self.assertRegex(first.summary(), r"^part +FAILED +1 passed, 1 failed: b .*again")
        second = self.take(scripts)
        self.assertEqual((second.passed, second.failed, second.is_finished), (["c", "d"], [], True))
        self.assertEqual(self.take(scripts).passed, ["a", "c", "d"])

    def test_the_deadline_ends_the_children_of_a_command_too(self):
        pipe = self.directory.with_name("pipe")
        os.mkfifo(pipe)
        with open(os.open(pipe, os.O_RDONLY | os.O_NONBLOCK)) as reader:
            turn = self.take({"a": f"exec 3>{pipe}; (sleep 60; echo survived >&3) & echo late; wait"})
            os.set_blocking(reader.fileno(), True)
            self.assertEqual(reader.read(), "")
        self.assertIn("NO TIME", turn.summary())

    def test_a_node_that_fails_ends_only_its_check(self):
        turn = Turn(self.directory, 600)
        turn.check_each(["a", "b"], lambda name: name == "b" or sys.exit("the node ended with 1"))
        self.assertEqual((turn.failed, turn.passed), (["a"], ["b"]))

    def test_a_missing_program_fails_the_part(self):
        turn = Turn(self.directory, 600)
        turn.take(lambda _: turn.run(self.directory / "absent"))
        self.assertIn("FAILED", turn.summary())
