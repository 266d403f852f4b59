"""The process that makes the certificates."""

import sys

import pytest

from weave_gossip.network.link.credentials import make_credentials
from weave_model.errors import StartError


def test_start_fails_with_the_reason_of_the_process():
    with pytest.raises(StartError, match=r"certificate of this peer: ValueError: .*length"):
        make_credentials("secret", "", "n" * 100)


def test_start_fails_if_python_is_gone(monkeypatch, tmp_path):
    monkeypatch.setattr(sys, "executable", str(tmp_path / "python"))

    with pytest.raises(StartError, match=r"certificate of this peer: .*No such file"):
        make_credentials("secret", "", "name")
