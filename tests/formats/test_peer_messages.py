"""What the commands of two nodes tell each other through the mesh."""

import msgspec

from weave.diagnosis.v1.carrier_pb2 import Answer, Question
from weave_cli.sources import mesh
from weave_cli.web import problems
from weave_cli.web.model import Problem


def test_problems_are_written_and_read_as_in_version_1():
    sample = b'{"build":"0.2.0","problems":[{"part":"npc","text":"it waits"}]}'
    value = problems.Published("0.2.0", (Problem("npc", "it waits"),))

    assert (problems.TOPIC, msgspec.json.encode(value)) == ("problems-1", sample)
    assert msgspec.json.decode(sample, type=type(value)) == value


def test_questions_and_answers_are_read_as_in_version_1():
    question = Question.FromString(b"\x08\x07\x12\x02/m\x1a\x01r")
    answer = Answer.FromString(b"\x08\x07\x12\x01r\x1a\x05\x08\x09\x12\x01d")

    assert (mesh.TOPIC_QUESTIONS, mesh.TOPIC_ANSWERS) == ("questions-1", "answers-1")
    assert question == Question(id=7, method="/m", request=b"r")
    assert answer == Answer(id=7, response=b"r", end=Answer.End(code=9, details="d"))
