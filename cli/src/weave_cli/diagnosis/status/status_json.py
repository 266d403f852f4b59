"""`weave status -o json`: the answers that the text is made from."""

from __future__ import annotations

import dataclasses
import json

from google.protobuf.json_format import MessageToDict
from google.protobuf.message import Message

from weave_cli.actions.host import ask_host
from weave_cli.diagnosis.problem_list import as_entry, problem_list
from weave_cli.diagnosis.why import group
from weave_cli.sources.answers import Answers
from weave_client import Node


def as_json(node: Node, answers: Answers, part: str | None) -> str:
    """One object for each service, with the fields of its gRPC interface, and the problems."""
    messages = {each.name: getattr(answers, each.name) for each in dataclasses.fields(answers)}
    if part == "multicast":
        messages[part] = group.read(node)[0]
    if part == "dns":
        messages[part] = ask_host(node)
    found = {
        name: MessageToDict(
            message, preserving_proto_field_name=True, always_print_fields_with_no_presence=True
        )
        for name, message in messages.items()
        if isinstance(message, Message)
    }
    listed = [
        {key.lower(): value for key, value in as_entry(each).items()}
        for each in problem_list(answers)
    ]
    return json.dumps({**found, "problems": answers.problems, "problem_list": listed}, indent=4)
