"""What the commands of two nodes tell each other through the mesh."""

import msgspec
import pytest

from weave_cli.diagnosis.why import passing
from weave_cli.web import problems
from weave_cli.web.model import Problem

SAMPLES = {
    "why-1": b'{"id":"7f","source":"shop/web","destination":"n2","port":"53/UDP"}',
    "because-1": b'{"id":"7f","status":1,"text":"STOP"}',
    "problems-1": b'{"build":"0.2.0","problems":[{"part":"npc","text":"it waits"}]}',
}


@pytest.mark.parametrize(
    ("topic", "value"),
    [
        (passing.TOPIC_QUESTIONS, passing.Question("7f", "shop/web", "n2", "53/UDP")),
        (passing.TOPIC_ANSWERS, passing.Answer("7f", 1, "STOP")),
        (problems.TOPIC, problems.Published("0.2.0", (Problem("npc", "it waits"),))),
    ],
)
def test_message_is_written_and_read_as_in_version_1(topic, value):
    assert msgspec.json.encode(value) == SAMPLES[topic]
    assert msgspec.json.decode(SAMPLES[topic], type=type(value)) == value
